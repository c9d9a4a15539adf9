package engine

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// cutFS keeps read errors from Pebble while an excise cuts tables. Pebble would take one for the end
// of the table, and drop rows outside the span. CheckExcise finds the blocks that are unreadable
// beforehand; a read that fails only during the cut is repeated once, and then halts the engine.
type cutFS struct {
	vfs.FS
	halter *halter
	// calls counts the excises in flight. One that overlaps a memtable cuts later, in a flush of its
	// own, during which flushing is set.
	calls    atomic.Int32
	flushing atomic.Bool
	// checks counts the calls of CheckExcise after a failed read that have found no cut pending.
	checks atomic.Int64
	// unreadable maps each tableBlock whose last read failed to the value of checks at its first
	// failure. anyUnreadable spares healthy disks the lookup.
	unreadable    sync.Map
	anyUnreadable atomic.Bool
}

type tableBlock struct {
	name   string
	offset int64
}

func (fs *cutFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return &cutFile{f, fs, name}, nil
}

// endangersCut records a failed read, and reports whether it may be a cut's. A block that has been
// unreadable since before CheckExcise is not. LSM compactions keep failing on such a block, which
// must not stop the excise that removes it.
func (fs *cutFS) endangersCut(b tableBlock) bool {
	checks := fs.checks.Load()
	fs.anyUnreadable.Store(true)
	since, _ := fs.unreadable.LoadOrStore(b, checks)
	return since == checks && (fs.calls.Load() > 0 || fs.flushing.Load())
}

type cutFile struct {
	vfs.File
	fs   *cutFS
	name string
}

func (f *cutFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, offset)
	if err != nil && !errors.Is(err, io.EOF) && f.fs.endangersCut(tableBlock{f.name, offset}) {
		if n, err = f.File.ReadAt(p, offset); err != nil {
			return n, f.fs.halter.halt(fmt.Sprintf("cannot read %s during an excise: %v; if this recurs at the next start, replace the member", f.name, err), err)
		}
	}
	if err == nil && f.fs.anyUnreadable.Load() {
		f.fs.unreadable.Delete(tableBlock{f.name, offset})
	}
	return n, err
}
