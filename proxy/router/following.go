package router

import (
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// StartView begins a linearizable read of spans, which ascend. eval runs through exec, and again if
// the read starts over. Without spans it gets no view.
func (r *Router) StartView(spans []mvcc.Access, exec Exec, eval func(Point, mvcc.View) error, done func(error)) (cancel func()) {
	return r.startRead(readPlan{
		spans: spans, permit: placementpb.Unchecked, noView: len(spans) == 0,
		eval: func(p Point, v mvcc.OpenView, _ []rangepb.Piece) error { return forgotten(eval(p, v)) },
	}, exec, done)
}

// AdmitSpans reports whether so few span deletions are pending that those among the effects may follow.
func (r *Router) AdmitSpans(effects []mvcc.Effect) bool {
	n, err := r.takeSpans([][]mvcc.Effect{effects}, func() int { return r.cfg.MaxPendingSpans })
	r.giveSpans(n)
	return err == nil
}
