package simulation

import (
	"fmt"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// checkNoMarksWithout fails if an active range is fast although one of its voters has been away for
// minAbsence (R13). The next failover would wait for that voter, or for its snapshot.
func (w *world) checkNoMarksWithout(absent *simNode) error {
	s := w.sequencer()
	if s == nil || w.time.now < w.sightings.epochBegan+outageNoticed {
		return nil
	}
	state, err := meta.Load(s.core.DB)
	if err != nil {
		return err
	}
	for _, r := range state.Ranges() {
		marked := slices.ContainsFunc(state.FastRanges().GetRanges(), func(m *placementpb.RangeTerm) bool { return m.RangeId == r.Desc.RangeId })
		if marked && r.Active && r.Desc.HasVoterOn(absent.id()) {
			return fmt.Errorf("range %d is fast, although its voter on node %d is away", r.Desc.RangeId, absent.index)
		}
	}
	return nil
}

// checkFence takes the first cut of a sequencer. For each mark that it has inherited, the mark's node must
// have heard of its epoch, or the range must have had a later leader (R13).
func (a *auditor) checkFence(s *peers, epoch uint64) {
	heard, leaders := maps.Clone(a.heardEpochs), maps.Clone(a.w.sightings.leaders)
	s.audit.claim(func(state *meta.State) error {
		holder := state.FastRanges().GetNodeId()
		if holder == s.n.id() || heard[holder] >= epoch {
			return nil
		}
		for _, mark := range state.FastRanges().GetRanges() {
			if r := state.Range(mark.RangeId); r != nil && r.Active && leaders[mark.RangeId].term <= mark.Term {
				return fmt.Errorf("the sequencer of epoch %d serves while range %d may still commit its predecessor's grants (R13)", epoch, mark.RangeId)
			}
		}
		return nil
	})
}
