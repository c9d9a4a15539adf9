package grpcsource

import (
	"context"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy/standby"
)

const (
	// queueBytes is where the stream stops reading, and gRPC's flow control holds the source back.
	queueBytes = 8 << 20
	// eventOverhead is the memory of a decoded event besides its key and value.
	eventOverhead = 256
)

// queue passes changes from one goroutine to one task.
type queue struct {
	arrived background.Signal
	emptied chan struct{}
	limit   int

	mu      sync.Mutex
	changes standby.SourceChanges
	bytes   int
	err     error
}

func newQueue() *queue { return &queue{emptied: make(chan struct{}, 1), limit: queueBytes} }

// add returns once the queue has room for more.
func (q *queue) add(ctx context.Context, events []*mvccpb.Event, through int64) error {
	q.mu.Lock()
	q.changes = standby.SourceChanges{Events: append(q.changes.Events, events...), Through: max(q.changes.Through, through)}
	for _, e := range events {
		q.bytes += len(e.Kv.Key) + len(e.Kv.Value) + len(e.PrevKv.GetValue()) + eventOverhead
	}
	full := q.bytes >= q.limit
	q.mu.Unlock()
	q.arrived.Notify()
	if full && !background.WaitFor(ctx, q.emptied) {
		return ctx.Err()
	}
	return nil
}

// fail ends the queue after what it holds.
func (q *queue) fail(err error) {
	q.mu.Lock()
	q.err = err
	q.mu.Unlock()
	q.arrived.Notify()
}

func (q *queue) take(t *background.Task, timeout time.Duration) (standby.SourceChanges, error) {
	for left := t.Countdown(timeout); ; {
		q.mu.Lock()
		changes, full, err := q.changes, q.bytes >= q.limit, q.err
		q.changes, q.bytes = standby.SourceChanges{}, 0
		q.mu.Unlock()
		if full {
			q.emptied <- struct{}{}
		}
		switch {
		case len(changes.Events) > 0 || changes.Through > 0:
			return changes, nil
		case err != nil || left() <= 0:
			return changes, err
		case !t.Wait(&q.arrived, left()):
			return changes, context.Canceled
		}
	}
}
