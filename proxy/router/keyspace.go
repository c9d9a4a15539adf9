package router

import (
	"context"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// OpenKeyspace calls open with the current revision and the pieces of the whole keyspace, once all
// of them have resolved that revision (R5). If open fails with mvcc.ErrCompacted or with a
// transient error of a range, it is called again for a newer revision. open runs on the calling
// goroutine.
func (r *Router) OpenKeyspace(ctx context.Context, open func(Point, []rangepb.Piece) error) error {
	return r.readAt(ctx, planKeyspace(open))
}

// OpenSpan is OpenKeyspace for [start, end). An empty end is that of the keyspace.
func (r *Router) OpenSpan(ctx context.Context, start, end []byte, open func(Point, []rangepb.Piece) error) error {
	plan := planKeyspace(open)
	plan.spans = []mvcc.Access{{Start: start, End: end}}
	return r.readAt(ctx, plan)
}

// StartOpenKeyspace is OpenKeyspace without blocking. open runs through exec.
func (r *Router) StartOpenKeyspace(exec Exec, open func(Point, []rangepb.Piece) error, done func(error)) (cancel func()) {
	return r.startRead(planKeyspace(open), exec, done)
}

func planKeyspace(open func(Point, []rangepb.Piece) error) readPlan {
	return readPlan{
		spans: []mvcc.Access{{Start: []byte{}}}, permit: placementpb.Unchecked, noView: true,
		eval: func(p Point, _ mvcc.OpenView, pieces []rangepb.Piece) error { return forgotten(open(p, pieces)) },
	}
}
