package scratch

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// giveWayInterval separates two checks of the free space while a file is open.
const giveWayInterval = 50 * time.Millisecond

// Registry knows the open Files of a server, so that their space can be taken back for its data. The zero
// value is ready for concurrent use.
type Registry struct {
	opened background.Signal
	mu     sync.Mutex
	files  []*File
}

func (r *Registry) add(f *File) {
	r.mu.Lock()
	r.files = append(r.files, f)
	r.mu.Unlock()
	r.opened.Notify()
}

func (r *Registry) remove(f *File) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.files = slices.DeleteFunc(r.files, func(other *File) bool { return other == f })
}

func (r *Registry) list() []*File {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.files)
}

// Bytes returns the size of all files. A file counts until its space is free.
func (r *Registry) Bytes() (sum int64) {
	for _, f := range r.list() {
		sum += f.size.Load()
	}
	return sum
}

// StartGivingWay starts the task that discards the files of s.Registry, the largest first, whenever s has no
// space left. discarded is told the size of each, and what was short.
func (s Space) StartGivingWay(g *background.Group, discarded func(bytes int64, cause error)) {
	g.Go(func(t *background.Task) {
		for t.Wait(&s.Registry.opened, background.Forever) {
			for len(s.Registry.list()) > 0 && t.Sleep(giveWayInterval) {
				s.giveWay(discarded)
			}
		}
	})
}

// giveWay discards files, the largest first, until there is space again.
func (s Space) giveWay(discarded func(bytes int64, cause error)) {
	for files := s.Registry.list(); len(files) > 0; files = s.Registry.list() {
		f := slices.MaxFunc(files, func(a, b *File) int { return cmp.Compare(a.size.Load(), b.size.Load()) })
		size, cause := f.size.Load(), s.Require(1)
		if size == 0 || !errors.Is(cause, ErrNoSpace) {
			return
		}
		f.revoke()
		discarded(size, cause)
	}
}
