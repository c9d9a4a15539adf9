package simulation

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// interruptDeposit lets something fail between a deposit and its decision (I9), if a drill asks for that.
// It takes a commit when its coordinator sends it. The commit may be nil.
func (w *world) interruptDeposit(coordinator, sequencer *simNode, commit *placementpb.TxnCommit) {
	if !w.interruptsCommit {
		return
	}
	for _, p := range commit.GetParticipants() {
		if _, refers := referredBy(p.RangeId, p.Effects); refers {
			w.interruptsCommit = false
			// The commit arrives within one delay, and is decided within two more.
			w.time.after(w.upTo(2*w.opt.Network.MaxDelay), func() {
				w.rehearsals.fromRandomNodes()
				w.failedIf(w.failParty(coordinator, sequencer, p.RangeId))
			})
			return
		}
	}
}

// failParty ends the session of a range's leader, or crashes one of the members that take part in its transaction.
func (w *world) failParty(coordinator, sequencer *simNode, rangeID uint64) error {
	i := slices.IndexFunc(w.nodes, func(n *simNode) bool { return n.up() && n.core.Ranges.Readers.LedIn(rangeID) != 0 })
	if i < 0 {
		return nil
	}
	leader := w.nodes[i]
	if leader != sequencer && w.rng.IntN(2) == 0 {
		w.sightings.count(sessionEndsOverDeposit, true)
		w.stream(leader.index, sequencer.index).breakWithin(deathNoticed)
		return nil
	}
	parties := []*simNode{leader, sequencer, coordinator}
	victim := parties[w.rng.IntN(len(parties))]
	if victim.proxy != nil || !victim.up() {
		return nil
	}
	w.sightings.count(crashOverDeposit, true)
	w.stats.Crashes++
	return victim.crashFor(soonBack, deathNoticed)
}
