package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

// Urgency says when a snapshot is one that a quorum waits for. Such a snapshot has slots of its
// own and no rate limit, and the others of its sender and its receiver give way to it. The zero
// value is never urgent.
type Urgency struct {
	// Begun is closed when the snapshot becomes urgent.
	Begun <-chan struct{}
	// Demanded is closed, after Begun, when writes wait for it. The sender's other urgent snapshots
	// for the same node then give way too.
	Demanded <-chan struct{}
	// Repair says that the range lacks a replica. The snapshot then has slots and a default rate of its own, keeps
	// its rate on a busy machine, and moves yield to it.
	Repair bool
	// Paused, unless it is nil, is set while the sender reads a chunk or waits for its turn.
	Paused *atomic.Bool
}

func (u Urgency) now() bool { return background.Closed(u.Begun) }

const (
	// urgentPause is how long after an urgent chunk other snapshots wait.
	urgentPause = 250 * time.Millisecond
	// maxGiveWay bounds that wait for one chunk, so that no stream is taken for silent.
	maxGiveWay = 5 * time.Second
)

// precedence makes other snapshots wait while urgent ones flow. It goes by chunks, not by open
// streams, so an urgent snapshot to a hung node delays nothing. Safe for concurrent use.
type precedence struct {
	// until is when the others may go on, nil if there never was an urgent chunk.
	until atomic.Pointer[time.Time]
}

// flowing notes an urgent chunk.
func (p *precedence) flowing() { p.until.Store(new(time.Now().Add(urgentPause))) }

// giveWay waits while urgent chunks flow, unless enough is closed.
func (p *precedence) giveWay(ctx context.Context, enough <-chan struct{}) error {
	for began := time.Now(); time.Since(began) < maxGiveWay; {
		until := p.until.Load()
		if until == nil || time.Until(*until) <= 0 {
			break
		}
		if background.RuntimeOf(ctx).Receive(ctx, enough, time.Until(*until)) || ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// sendSlot waits for a slot to send a snapshot in. Those of repairs and urgent ones are per peer, so that one peer
// cannot take those of another, and several receivers work at once. The returned function gives it back, and may be called repeatedly.
func (t *Transport) sendSlot(ctx context.Context, p *peer, u Urgency) (release func(), err error) {
	// Each level of urgency has its slots, and a channel that is closed when the snapshot rises to the next.
	slots, rises := []chan struct{}{t.sending, p.sendingUrgent, p.sendingDemanded}, []<-chan struct{}{u.Begun, u.Demanded, nil}
	if u.Repair && !t.pace.isLow() {
		slots[0] = p.sendingRepairs
	}
	for level := 0; ; level++ {
		select {
		case slots[level] <- struct{}{}:
			return sync.OnceFunc(func() { <-slots[level] }), nil
		case <-rises[level]:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
