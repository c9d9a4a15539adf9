package grpcsource

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// eventOverhead is the memory of a decoded event besides its key and value.
const eventOverhead = 256

// queue passes changes from one goroutine to one task. It joins those that wait into one batch.
type queue struct {
	// limit is the size at which the stream stops reading, and gRPC's flow control holds the source back.
	limit int
	// growing has a batch below the limit. full has no buffer, so the sender of any other batch waits.
	growing, full chan batch
	// err is set before growing is closed.
	err error
}

type batch struct {
	standby.SourceChanges
	bytes int
}

func newQueue(limit int) *queue {
	return &queue{limit: limit, growing: make(chan batch, 1), full: make(chan batch)}
}

// add returns once the queue has room for more.
func (q *queue) add(ctx context.Context, events []*mvccpb.Event, through int64) error {
	var b batch
	select {
	case b = <-q.growing:
	default:
	}
	b.Events, b.Through = append(b.Events, events...), max(b.Through, through)
	for _, e := range events {
		b.bytes += len(e.Kv.Key) + len(e.Kv.Value) + len(e.PrevKv.GetValue()) + eventOverhead
	}
	to := q.growing
	if b.bytes >= q.limit {
		to = q.full
	}
	select {
	case to <- b:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fail ends the queue after what it holds. It follows the last add.
func (q *queue) fail(err error) {
	q.err = err
	close(q.growing)
}

// Next implements standby.SourceStream.
func (q *queue) Next(t *background.Task, timeout time.Duration) (standby.SourceChanges, error) {
	select {
	case b, ok := <-q.growing:
		if !ok {
			return standby.SourceChanges{}, q.err
		}
		return b.SourceChanges, nil
	case b := <-q.full:
		return b.SourceChanges, nil
	case <-time.After(timeout):
	case <-t.Context().Done():
	}
	return standby.SourceChanges{}, t.Context().Err()
}
