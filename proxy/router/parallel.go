package router

import (
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/txn"
)

// latchAll requests the latches of all participants at once (R7).
func (m *multi) latchAll() {
	o := m.o
	if !o.hold(false) {
		m.ended(txn.Outcome{Verdict: txn.Refused, Err: &rangepb.Error{Kind: rangepb.Busy, Err: errHeld}})
		return
	}
	o.mu.Lock()
	acts := m.coord.StartAll()
	for _, a := range acts {
		m.latching[a.Participant.RangeID] = struct{}{}
	}
	o.mu.Unlock()
	if len(acts) == 0 {
		o.letGo()
	}
	owner := m.requester()
	owner.NoWait = true
	for _, a := range acts {
		p := a.Participant
		m.latch(p, owner, func(l rangepb.LatchAnswer) {
			latch, last := m.noteLatch(a.Index, l), false
			m.step(func() []txn.Action {
				delete(m.latching, p.RangeID)
				last = len(m.latching) == 0
				return m.coord.LatchedAt(a.Index, latch)
			})
			if last {
				o.letGo()
			}
		})
	}
	m.withdrawLatches() // the attempt may have ended before some requests existed
}

// withdrawLatches takes back the unanswered latch requests of an attempt that is over.
func (m *multi) withdrawLatches() {
	m.o.mu.Lock()
	var ids []uint64
	if m.over {
		ids = slices.Sorted(maps.Keys(m.latching))
	}
	m.o.mu.Unlock()
	for _, id := range ids {
		m.o.r.cfg.Ranges.Unlatch(id, m.coord.Owner())
	}
}
