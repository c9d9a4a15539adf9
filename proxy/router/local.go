package router

import (
	"errors"
	"time"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
)

// serializableWait is how long a serializable read waits for S when the
// node's newest cut is older than what the node has already answered.
const serializableWait = 100 * time.Millisecond

// errSilent ends a wait for the sequencer or a range that a request can do without.
var errSilent = errors.New("router: no answer in time")

// readSerializable serves a read from the newest revision that is
// complete on this node, without the sequencer S (R5).
//
// A member of etcd never answers below what it answered before. So while the
// complete revision lags behind that, S is asked as for a linearizable read;
// only when S stays silent the older state is served: it is what the read
// allows, and goes on without S. What cannot be served here goes to S, too.
func (r *Router) readSerializable(t *task, plan *readPlan) error {
	p, ok := r.localPoint(plan.spans)
	if !ok {
		return r.readLinearizable(t, plan)
	}
	// S is asked at most once for a short time.
	for ask, asked := p.Revision < r.answered.Load(), false; ; {
		if ask && !asked {
			if err := r.readBriefly(t, *plan); !errors.Is(err, errSilent) {
				return err
			}
			asked = true
		}
		if err := t.offload(); err != nil {
			return err
		}
		err := r.readHere(plan, false)
		if passes(err) {
			// The frontier of a range without a feed includes writes in flight.
			if ask = true; !asked {
				continue
			}
			err = r.readHere(plan, true)
		}
		if errors.Is(err, errAskAgain) || passes(err) { // a piece on another node is refused only when it is read
			return r.readLinearizable(t, plan)
		}
		if !lacksRoom(err) {
			return err
		}
		plan.timing.Enter(stages.StageQueue)
		if err := r.waitForRoom(t, plan.share, err); err != nil {
			return err
		}
	}
}

// readBriefly is a linearizable read that fails with errSilent after serializableWait, or if a range is
// unavailable. Only its waits are bounded: a long evaluation would be done twice.
func (r *Router) readBriefly(t *task, plan readPlan) error {
	plan.gated = true
	for {
		recovered := false
		err := r.within(t, serializableWait, errSilent, func() error {
			err := r.readLinearizable(t, &plan)
			e := outageOf(err)
			if e == nil {
				return err
			}
			// The range may have recovered since it was last probed.
			recovered = !e.current && r.suspend(t, e, nil) == nil
			return errSilent
		})
		if !recovered {
			return err
		}
	}
}

// readHere serves the read; errAskAgain when this node cannot. With confirm it reads an older state if
// remote replicas are behind the frontier. Without it, a newer one if they are ahead.
func (r *Router) readHere(plan *readPlan, confirm bool) error {
	plan.timing.Enter(stages.StageRead)
	p, ok := r.localPoint(plan.spans)
	dir := r.dir.Load()
	if !ok || dir == nil {
		return errAskAgain
	}
	var err error
	pieces := dir.Pieces(plan.spans)
	if confirm {
		if p.Revision, err = r.cfg.Frontier.Confirm(p.Revision, pieces); err != nil || p.Revision < max(p.Compacted, 1) {
			return errAskAgain
		}
	} else if p.Revision < r.answered.Load() {
		if p.Revision, err = r.cfg.Frontier.Advance(p.Revision, pieces); err != nil {
			return errAskAgain
		}
	}
	if p.At, err = p.resolve(plan.rev); err != nil {
		return err
	}
	v, err := r.cfg.Ranges.View(p.At, pieces)
	if err != nil {
		return errAskAgain
	}
	defer v.Close()
	r.cfg.Ranges.Prefetch(v, plan.spans, false)
	err = plan.share.evaluate(func() error { return plan.eval(p, v, pieces) })
	if err == nil {
		r.Saw(p.Revision)
	}
	return err
}

// localPoint returns the newest revision complete on this node for all spans.
func (r *Router) localPoint(spans []mvcc.Access) (Point, bool) {
	p := Point{Revision: Newest, Compacted: -1}
	if len(spans) == 0 {
		spans = []mvcc.Access{{Start: []byte{}}}
	}
	for _, s := range spans {
		rev, compacted, ok := r.cfg.Frontier.Complete(s.Start, s.End)
		if !ok {
			return Point{}, false
		}
		p.Revision = min(p.Revision, rev)
		p.Compacted = max(p.Compacted, compactedOf(compacted))
	}
	return p, true
}
