package router

import (
	"context"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// OpenSpan calls open with the current revision and the pieces of [start, end), once all of them have
// resolved that revision (R5). An empty end is that of the keyspace. If open fails with mvcc.ErrCompacted
// or with a transient error of a range, it is called again for a newer revision. open runs on the calling
// goroutine.
func (r *Router) OpenSpan(ctx context.Context, start, end []byte, open func(Point, []rangepb.Piece) error) error {
	return r.readAt(ctx, planOpen(start, end, open))
}

// StartOpenKeyspace is OpenSpan for the whole keyspace, without blocking. open runs through exec.
func (r *Router) StartOpenKeyspace(exec Exec, open func(Point, []rangepb.Piece) error, done func(error)) (cancel func()) {
	return r.startRead(planOpen([]byte{}, nil, open), exec, done)
}

func planOpen(start, end []byte, open func(Point, []rangepb.Piece) error) readPlan {
	return readPlan{
		spans: []mvcc.Access{{Start: start, End: end}}, permit: placementpb.Unchecked, noView: true,
		eval: func(p Point, _ mvcc.OpenView, pieces []rangepb.Piece) error { return forgotten(open(p, pieces)) },
	}
}
