package router

import (
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// probe asks a range whether it serves, on behalf of all requests that wait for it. It is repeated
// until it succeeds, a newer one replaces it, or nobody waits any more.
type probe struct {
	of       *outages
	state    *serviceState
	number   int
	revision int64
	attempt  int
}

func (t *outages) newProbeLocked(s *serviceState) *probe {
	s.probe, s.probing = s.probe+1, true
	return &probe{of: t, state: s, number: s.probe, revision: s.revision}
}

func (p *probe) send() {
	r, id := p.of.r, p.state.id
	d := r.dir.Load().ByID(id.rangeID)
	switch {
	case d == nil: // merged away
		p.answered(nil)
	case id.reads:
		r.cfg.Ranges.Await(d.RangeId, d.Epoch, p.revision, p.answered)
	default:
		owner := r.cfg.Sequencer.NewOwner()
		owner.System = true // a full queue is no outage, and must not hold expiries back
		// A latch of nothing conflicts with nothing, and is given once the leader's log is applied.
		r.cfg.Ranges.Latch(d.RangeId, d.Epoch, owner, nil, func(l rangepb.LatchAnswer) {
			if l.Err == nil {
				r.cfg.Ranges.Unlatch(d.RangeId, owner)
			}
			p.answered(l.Err)
		})
	}
}

func (p *probe) answered(err error) {
	t, s := p.of, p.state
	if unserved(err) {
		p.attempt++
		t.r.cfg.After(backoff(p.attempt), p.repeat)
		return
	}
	var resumed []*task
	t.mu.Lock()
	if s.revision == p.revision {
		resumed = t.servesLocked(s)
	}
	t.mu.Unlock()
	wakeAll(resumed)
}

func (p *probe) repeat() {
	p.of.mu.Lock()
	current := p.state.probing && p.state.probe == p.number
	p.of.mu.Unlock()
	if current && !p.of.r.isStopped() {
		p.send()
	}
}
