package replica

import (
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// sleep is how idle a range is. A range without writes goes to sleep (R10):
//
//	registered ──idle──► on the disks of all ──► Deactivate ──accepted──► good night ──► unloaded
//	    ▲                that are up                 │
//	    └────────────────── refused ◄────────────────┘
//
// While Deactivate is on its way nothing is evaluated: the sequencer (S) accepts it only if the
// range has resolved everything that was ever assigned to it, and a registration
// after it waits for its fate. A write that comes meanwhile waits for the answer
// and registers again. On S's word the leader says good night to the others
// (raftgroup.Sleep), and all leave the memory.
//
// A group may wake without a write: a replica was cut off when the others went to sleep, or
// a reader waits for one that was down. Its leader registers only if the range is active,
// and learns that it is not: then it sleeps again when all have everything.
type sleep struct {
	// asleep: the replica is not needed, and is unloaded as soon as it can be.
	asleep bool
	// fresh: nothing has come since it was loaded. What is no reason to be awake, as an
	// answer that comes late, lets it sleep on.
	fresh bool
	// wanted: somebody writes, so that an inactive range is registered, too.
	wanted       bool
	idleTicks    int
	deactivating bool
}

// came says that something came for the replica. If that is a reason to be awake, wake
// follows.
func (s *sleep) came() { s.asleep = s.asleep || s.fresh }

// wake ends the sleep of a replica that is still loaded.
func (l *leader) wake() {
	l.sleep.fresh = false
	if l.sleep.asleep {
		l.sleep.asleep, l.sleep.idleTicks = false, 0
		l.group.Sleep.End()
	}
}

// mayUnload says whether the replica is asleep, and nobody waits for its word.
func (l *leader) mayUnload() bool { return l.sleep.asleep && !l.group.Sleep.Busy() }

// maxDozeTicks bounds the ticks that a replica catches up on before it takes a request.
const maxDozeTicks = 30

// dozeTicks returns for how many ticks the replica needs no turn. That is so for a sole voter
// that has been idle for an election timeout, and only waits to quiesce.
func (l *leader) dozeTicks() int {
	idle := l.group.SoleVoter() && l.sleep.idleTicks >= l.limits.AbdicateTicks && l.reg.phase == regOpen &&
		l.requests.live.count == 0 && l.grants.queue.len() == 0 && l.proposals.none() && len(l.ingests) == 0
	if !idle {
		return 0
	}
	return min(max(l.limits.IdleTicks-l.sleep.idleTicks-1, 0), maxDozeTicks)
}

// maybeSleep has a replica sleep that nobody needs, or asks S for that.
func (l *leader) maybeSleep() {
	l.sleep.fresh = false
	if l.requests.live.count != 0 || l.sleep.asleep {
		return
	}
	if l.term == 0 {
		if s := &l.group.Sleep; s.Told() || s.Alone() {
			l.sleep.asleep = true
			l.election.needed = false
		}
		return
	}
	if l.transfer.under() || l.grants.queue.len() != 0 || !l.proposals.none() || l.state.visible.resolved != l.proposals.revision {
		return
	}
	switch {
	case l.reg.phase == regOpen && !l.sleep.deactivating && l.sleep.idleTicks >= l.limits.IdleTicks:
		if l.group.Sleep.Settled() {
			l.sleep.deactivating, l.sleep.wanted = true, false
			ask := &placementpb.Deactivate{RangeId: l.rangeID, Term: l.term, Resolved: l.proposals.revision}
			l.reg.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Deactivate{Deactivate: ask}})
		}
	case l.reg.phase == regInactive && !l.sleep.wanted:
		if l.group.Sleep.Settled() {
			l.sleep.asleep = true
			l.election.needed = false
			l.group.Sleep.Begin()
			l.log.Debug("asleep")
		}
	}
}

// handleDeactivated takes the sequencer's answer to Deactivate.
func (l *leader) handleDeactivated(m *placementpb.Deactivated) {
	if !l.sleep.deactivating || m.Term != l.term {
		return
	}
	l.sleep.deactivating = false
	l.sleep.idleTicks = 0
	if m.Refused {
		return
	}
	// The sequencer has closed the registration: the next write has the range registered
	// again.
	l.dropRegistration()
	l.reg.phase = regInactive
}

// handleInactive takes the sequencer's word that the range sleeps already, and has resolved
// r0.
func (l *leader) handleInactive(m *placementpb.Registered) {
	if m.R0 != l.proposals.revision || m.Epoch != l.proposals.desc.Epoch {
		l.log.Warn("quiesced range differs from the sequencer's record", zap.Int64("r0", m.R0), zap.Uint64("epoch", m.Epoch), zap.Stringer("state", l))
		l.reg.phase = regNone
		l.sleep.wanted = true // which ends in a Resolve, or says what is wrong
		return
	}
	l.reg.phase = regInactive
	l.election.needed = false
}
