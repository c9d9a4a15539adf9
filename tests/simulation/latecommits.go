package simulation

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// lateCommitOdds: one of so many commits is late, at the lowest weight.
const lateCommitOdds = 120

// delayCommit may hold up a coordinator's stream just before its commit, while a participant splits or
// loses its leader. Otherwise a commit follows its latches too closely for either to come between.
func (w *world) delayCommit(coordinator, sequencer *simNode, commit *placementpb.TxnCommit) {
	weight := w.opt.FaultWeights[lateCommits]
	if len(commit.GetParticipants()) == 0 || !w.opt.Faults || weight == 0 || w.troubledUntil > w.time.now || w.rng.IntN(lateCommitOdds) >= weight {
		return
	}
	w.stream(coordinator.index, sequencer.index).silence(electionTimeout*3/4, false)
	rangeID := commit.Participants[w.rng.IntN(len(commit.Participants))].RangeId
	w.time.after(0, func() { // the coordinator's node may be in the middle of a round
		leader := slices.IndexFunc(w.nodes, func(n *simNode) bool {
			return n != coordinator && n != sequencer && n.up() && n.core.Ranges.Readers.LedIn(rangeID) != 0
		})
		switch {
		case !w.opt.Faults:
		case leader >= 0:
			w.stats.Crashes++
			w.failedIf(w.nodes[leader].crashFor(soonBack, deathNoticed))
		case w.opt.Splits > 0:
			w.clients[0].split()
		}
	})
}

// ownerID is a comparable placementpb.TxnID.
type ownerID struct{ node, session, number uint64 }

func ownerOf(id *placementpb.TxnID) ownerID {
	return ownerID{id.GetNodeId(), id.GetSession(), id.GetNumber()}
}

// commitArrives notes if a commit reaches a sequencer which has announced a later registration or span
// than that of one of its latches. The commit may be nil.
func (a *auditor) commitArrives(s *peers, commit *placementpb.TxnCommit) {
	for _, p := range commit.GetParticipants() {
		open := s.audit.opened[p.RangeId]
		if open.term > p.Term || open.term == p.Term && open.session > p.Session || s.audit.published[p.RangeId].epoch > p.Epoch {
			a.lostLatches[ownerOf(commit.Owner)] = p.RangeId
		}
	}
}

// checkResult fails if such a commit is accepted.
func (a *auditor) checkResult(result *placementpb.TxnResult) {
	if rangeID, lost := a.lostLatches[ownerOf(result.Owner)]; lost && !result.Refused {
		a.w.failed(fmt.Errorf("the transaction of revision %d is accepted although it had lost its latch in range %d (I8)", result.Revision, rangeID))
	}
}
