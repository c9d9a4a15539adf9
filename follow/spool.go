package follow

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proxy/standby"
)

const (
	// At maxSpoolBytes, or without space, a spool stops reading, and the source may then compact past its watch.
	maxSpoolBytes = 4 << 30
	// spoolBatchBytes is about what one call of Next takes from a spool.
	spoolBatchBytes = 1 << 20
	// spoolPoll is how long a spool takes to hand its stream over.
	spoolPoll = 20 * time.Millisecond
)

// spool is a Stream that a task reads ahead during a load. A watch that is not read falls behind, and the source
// cancels it at its next compaction, so a load that outlasts the source's history would repeat for ever.
type spool struct {
	standby.SourceStream
	// caughtUp tells fill that Next has emptied the spool, and filled tells Next that fill has returned err.
	caughtUp, filled atomic.Bool
	err              error

	mu sync.Mutex
	// file has the events as encoded watch responses, any run of which decodes as one. It is nil once it is freed.
	file *scratch.File
	// parts are those that Next has yet to return. The first begins at the offset taken.
	parts []spooled
	taken int64
}

// spooled is one result of the stream's Next: the offset at which its events end, and its Through.
type spooled struct{ end, through int64 }

// fill reads the stream until Next has caught up, or goesOn says no more for the spool's size.
func (p *spool) fill(t *background.Task, goesOn func(size int64) bool) {
	defer p.filled.Store(true)
	for size := int64(0); p.err == nil && size < maxSpoolBytes && !p.caughtUp.Load() && goesOn(size); {
		var changes standby.SourceChanges
		if changes, p.err = p.SourceStream.Next(t, spoolPoll); p.err == nil && (len(changes.Events) > 0 || changes.Through > 0) {
			size, p.err = p.add(changes, size)
		}
	}
}

// add keeps changes. It takes and returns the size of the file.
func (p *spool) add(changes standby.SourceChanges, size int64) (int64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	encoded, err := proto.Marshal(&pb.WatchResponse{Events: changes.Events})
	if err != nil || p.file == nil {
		return size, cmp.Or(err, ErrEnded)
	}
	if _, err := p.file.Write(encoded); err != nil {
		return size, err
	}
	size += int64(len(encoded))
	p.parts = append(p.parts, spooled{size, changes.Through})
	return size, nil
}

// Next returns what was read ahead, and then reads the stream itself.
func (p *spool) Next(t *background.Task, timeout time.Duration) (standby.SourceChanges, error) {
	for {
		filled := p.filled.Load()
		if changes, err := p.take(); err != nil || len(changes.Events) > 0 || changes.Through > 0 {
			return changes, err
		}
		if filled {
			break
		}
		if p.caughtUp.Store(true); !t.Sleep(spoolPoll) {
			return standby.SourceChanges{}, ErrEnded
		}
	}
	if p.free(); p.err != nil {
		return standby.SourceChanges{}, p.err
	}
	return p.SourceStream.Next(t, timeout)
}

// take returns the oldest parts, up to about spoolBatchBytes.
func (p *spool) take() (changes standby.SourceChanges, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	start := p.taken
	for ; len(p.parts) > 0 && p.taken-start < spoolBatchBytes; p.parts = p.parts[1:] {
		p.taken, changes.Through = p.parts[0].end, max(changes.Through, p.parts[0].through)
	}
	if p.taken == start {
		return changes, nil
	}
	encoded, all := make([]byte, p.taken-start), new(pb.WatchResponse)
	if _, err := p.file.ReadAt(encoded, start); err != nil {
		return changes, err
	}
	err := proto.Unmarshal(encoded, all)
	changes.Events = all.Events
	return changes, err
}

// free drops the file and its parts. It may be called again.
func (p *spool) free() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file != nil {
		_ = p.file.Close() // Only scratch space is at stake.
		p.file, p.parts = nil, nil
	}
}

// Close ends the stream, and frees the file.
func (p *spool) Close() {
	p.SourceStream.Close()
	p.free()
}

// WatchAhead opens the session's stream before a snapshot is fetched, and spools it. It returns the stream's first revision.
func (s *Session) WatchAhead(t *background.Task) (from int64, _ error) {
	from, err := s.sourceRevision(t)
	if err != nil {
		return 0, err
	}
	stream, err := s.source.Watch(t, from)
	if err != nil {
		return 0, fmt.Errorf("watch the source: %w", err)
	}
	p, space := &spool{SourceStream: stream}, s.Load.ServerSpace()
	s.stream = p
	if p.file, err = space.Open(); err != nil {
		return 0, s.Load.Explain(err)
	}
	s.spawn(t, func(t *background.Task) error {
		p.fill(t, func(size int64) bool {
			// A brief lack of space must not end a spool that takes hardly any.
			return !s.ended() && !t.Stopped() && (size < spoolBatchBytes || space.Require(spoolBatchBytes) == nil)
		})
		return nil
	})
	return from, nil
}
