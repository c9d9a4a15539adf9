package follow

import (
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
	// A spool has its first spoolMemory bytes in memory, and the rest in a scratch file. At maxSpoolBytes, or without
	// space, it stops reading, and the source may then compact past its watch.
	spoolMemory, maxSpoolBytes = 1 << 20, 4 << 30
	// spoolPoll is how long a spool takes to hand its stream over.
	spoolPoll = 20 * time.Millisecond
)

// spool is a Stream that a task reads ahead during a load. A watch that is not read falls behind, and the source
// cancels it at its next compaction, so a load that outlasts the source's history would repeat for ever.
type spool struct {
	standby.SourceStream
	space scratch.Space
	// caughtUp tells fill that Next has emptied the spool, and filled tells Next that fill has returned.
	caughtUp, filled atomic.Bool

	mu     sync.Mutex
	parts  []spooled
	bytes  int64
	file   *scratch.File
	closed bool
	// err ended fill, and follows the parts.
	err error
}

// spooled is one result of the stream's Next. If size is above 0, its events are in the file.
type spooled struct {
	standby.SourceChanges
	offset, size int64
}

// fill reads the stream until Next has caught up, or the session ends.
func (p *spool) fill(t *background.Task, ended func() bool) {
	defer p.filled.Store(true)
	var err error
	for offset := int64(0); err == nil && p.mayGrow(offset) && !p.caughtUp.Load() && !ended() && !t.Stopped(); {
		var changes standby.SourceChanges
		if changes, err = p.SourceStream.Next(t, spoolPoll); err == nil {
			offset, err = p.add(changes, offset)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
}

// mayGrow reports whether a spool whose file has the given size may take more changes.
func (p *spool) mayGrow(size int64) bool {
	return size == 0 || size < maxSpoolBytes && p.space.Require(spoolMemory) == nil
}

// add keeps changes. It takes and returns the size of the file.
func (p *spool) add(changes standby.SourceChanges, offset int64) (int64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	events := &pb.WatchResponse{Events: changes.Events}
	p.bytes += int64(proto.Size(events) + len(changes.Events)*versionWeight)
	switch {
	case p.closed:
		return offset, errEnded
	case len(changes.Events) == 0 && changes.Through == 0:
		return offset, nil
	case len(changes.Events) == 0 || p.bytes <= spoolMemory:
		p.parts = append(p.parts, spooled{SourceChanges: changes})
		return offset, nil
	}
	if p.file == nil {
		file, err := p.space.Open()
		if err != nil {
			return offset, err
		}
		p.file = file
	}
	encoded, err := proto.Marshal(events)
	if err != nil {
		return offset, err
	}
	if _, err := p.file.Write(encoded); err != nil {
		return offset, err
	}
	p.parts = append(p.parts, spooled{standby.SourceChanges{Through: changes.Through}, offset, int64(len(encoded))})
	return offset + int64(len(encoded)), nil
}

// Next returns what was read ahead, and then reads the stream itself.
func (p *spool) Next(t *background.Task, timeout time.Duration) (standby.SourceChanges, error) {
	for {
		filled := p.filled.Load()
		if changes, err := p.take(filled); err != nil || len(changes.Events) > 0 || changes.Through > 0 {
			return changes, err
		}
		if filled {
			return p.SourceStream.Next(t, timeout)
		}
		if p.caughtUp.Store(true); !t.Sleep(spoolPoll) {
			return standby.SourceChanges{}, errEnded
		}
	}
}

// take returns the oldest parts, up to about spoolMemory bytes. If fill has returned, the last call frees the file.
func (p *spool) take(filled bool) (all standby.SourceChanges, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.parts) == 0 && filled {
		p.free()
		return all, p.err
	}
	for size := int64(0); len(p.parts) > 0 && size < spoolMemory; p.parts = p.parts[1:] {
		part := p.parts[0]
		p.parts[0] = spooled{}
		if part.size > 0 {
			encoded, events := make([]byte, part.size), new(pb.WatchResponse)
			if _, err := p.file.ReadAt(encoded, part.offset); err != nil {
				return standby.SourceChanges{}, err
			}
			if err := proto.Unmarshal(encoded, events); err != nil {
				return standby.SourceChanges{}, err
			}
			part.Events = events.Events
		}
		all.Events, all.Through = append(all.Events, part.Events...), max(all.Through, part.Through)
		size += part.size
	}
	return all, nil
}

func (p *spool) free() {
	if p.file != nil {
		_ = p.file.Close() // Only scratch space is at stake.
		p.file = nil
	}
}

// Close ends the stream, and frees the file.
func (p *spool) Close() {
	p.SourceStream.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed, p.parts = true, nil
	p.free()
}

// watchAhead opens the session's stream before a snapshot is fetched, and spools it. It returns the stream's first revision.
func (c *tenantCopy) watchAhead(t *background.Task) (from int64, _ error) {
	from, err := c.sourceRevision(t)
	if err != nil {
		return 0, err
	}
	stream, err := c.source.Watch(t, from)
	if err != nil {
		return 0, fmt.Errorf("watch the source: %w", err)
	}
	p := &spool{SourceStream: stream, space: c.Load.Space}
	p.space.BesideServer = true
	c.stream = p
	c.spawn(t, func(t *background.Task) error {
		p.fill(t, c.ended)
		return nil
	})
	return from, nil
}
