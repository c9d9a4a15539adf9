package router

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// spansPause is how long a request waits before it looks again whether there are fewer.
const spansPause = 10 * time.Millisecond

// takeSpans counts the deletions of spans among the effects of steps as under way, and returns their
// number for giveSpans. ErrManySpans if there are most or more before them. most is called only if there is any.
func (r *Router) takeSpans(steps [][]mvcc.Effect, most func() int) (n int64, err error) {
	for _, effs := range steps {
		for i := range effs {
			if effs[i].IsSpan() {
				n++
				r.cfg.Frontier.DeletingSpan(rangepb.Span{Start: effs[i].Key, End: effs[i].End})
			}
		}
	}
	if n > 0 && !r.roomForSpans(r.spansUnderWay.Add(n)-n, most()) {
		r.giveSpans(n)
		return 0, ErrManySpans
	}
	return n, nil
}

func (r *Router) giveSpans(n int64) { r.spansUnderWay.Add(-n) }

func (r *Router) roomForSpans(underWay int64, most int) bool {
	return underWay+int64(r.cfg.Frontier.PendingSpans()) < int64(most)
}

// maxPendingSpans returns how many pending deletions make the write wait. An expiry has a higher
// limit than clients, so it gets its turn first. A client that has caused few of them comes next.
func (o *write) maxPendingSpans() int {
	if o.origin.expiry {
		return 2 * o.r.cfg.MaxPendingSpans
	}
	most := o.r.cfg.MaxPendingSpans
	if o.r.spanOwners.hasFewer(o.principal(), most/8) {
		return most + most/2
	}
	return most
}

// takeSpans is Router.takeSpans with the write's limit, and records whose deletions they are.
func (o *write) takeSpans(steps [][]mvcc.Effect) (n int64, err error) {
	if n, err = o.r.takeSpans(steps, o.maxPendingSpans); n > 0 {
		o.r.spanOwners.add(o.principal(), n, o.r.cfg.MaxPendingSpans)
	}
	return n, err
}

// waitForSpans waits until fewer deletions of spans are pending, for half the request timeout in all.
func (o *write) waitForSpans() error {
	for o.waited < o.r.cfg.RequestTimeout/2 {
		o.req.Stages.Enter(stages.StageQueue)
		o.waited += spansPause
		over, _ := o.r.alarm(o.t, spansPause)
		if err := o.t.wait(over.Load); err != nil {
			return err
		}
		if o.r.roomForSpans(o.r.spansUnderWay.Load(), o.maxPendingSpans()) {
			return nil
		}
	}
	return fmt.Errorf("%w (%w)", ErrTooManyRequests, ErrManySpans)
}
