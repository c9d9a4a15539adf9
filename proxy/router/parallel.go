package router

import (
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/txn"
)

// orderedAttempts is how often a narrow write begins again before it uses its age, so that wide ones
// cannot starve it. Each write with an age may make others begin again, so few must get that far.
const orderedAttempts = 8

// usesAge reports whether an attempt over so many ranges waits for its latches in parallel (R7).
func (o *write) usesAge(ranges int) bool {
	cfg := &o.r.cfg
	return ranges > 1 && (ranges > cfg.WideRanges || o.coordinated > orderedAttempts)
}

// latchAll requests the latches of all participants at once, without waiting for any (R7).
func (m *multi) latchAll() {
	owner := m.requester(false)
	owner.NoWait = true
	m.latchTogether(m.startAll(), owner, m.o.letGo)
}

// latchByAge waits for the first latch, and then for all others at once (R7). Transactions over the
// same keys thus queue at the first, where nobody has to yield.
func (m *multi) latchByAge() {
	acts := m.startAll()
	if len(acts) == 0 {
		return
	}
	first, others := m.requester(false), m.requester(true)
	first.Age, others.Age = m.o.age, m.o.age
	m.latchTogether(acts[:1], first, func() { m.latchTogether(acts[1:], others, m.o.letGo) })
}

// startAll starts an attempt that latches in parallel. Unless it returns no requests, the write is held.
func (m *multi) startAll() []txn.Action {
	o := m.o
	o.hold()
	o.mu.Lock()
	acts := m.coord.StartAll()
	o.mu.Unlock()
	if len(acts) == 0 {
		o.letGo()
	}
	return acts
}

// latchTogether sends latch requests, unless the attempt is over, and calls then when none is
// unanswered. Without requests it does nothing.
func (m *multi) latchTogether(acts []txn.Action, owner *placementpb.TxnID, then func()) {
	m.o.mu.Lock()
	over := m.over
	for i := 0; i < len(acts) && !over; i++ {
		m.latching[acts[i].Participant.RangeID] = struct{}{}
	}
	m.o.mu.Unlock()
	if over && len(acts) > 0 {
		then()
		return
	}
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
				then()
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
