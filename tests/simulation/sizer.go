package simulation

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// A version has about 30 bytes. Ranges split at one to three times smallRangeBytes, and all
	// fit into a quarter of largeRangeBytes, so they merge.
	smallRangeBytes = 60
	largeRangeBytes = 1 << 20
	mergeAfter      = 500 * time.Millisecond
	// splitPhase and mergePhase are the longest times for which the two settings hold.
	splitPhase = 6 * time.Second
	mergePhase = 4 * time.Second
)

// sizer chooses the settings that make the planner split and merge ranges, and watches it do so.
// It sends no order or request for them itself.
type sizer struct {
	w *world
	// decided and published are the right halves of automatic splits that have passed these steps.
	decided, published map[uint64]bool
	// overloaded are the ranges whose last order was to split by load.
	overloaded map[uint64]bool
	// manual are the boundaries that a client was promised. released are those that a client has
	// tried to merge away, at any time.
	manual, released map[string]bool
	// mergedOnRequest are the ranges that began at a released boundary.
	mergedOnRequest map[uint64]bool
}

func newSizer(w *world) *sizer {
	z := &sizer{
		w: w, decided: map[uint64]bool{}, published: map[uint64]bool{}, overloaded: map[uint64]bool{},
		manual: map[string]bool{}, released: map[string]bool{}, mergedOnRequest: map[uint64]bool{},
	}
	// Ranges that split by size leave none busy enough to split by load.
	if !w.opt.HotRange {
		w.time.after(0, func() { z.resize(true) })
	}
	return z
}

// resize sets range-max-bytes, small and large in turns, until the world has taken its steps.
func (z *sizer) resize(small bool) {
	w := z.w
	if !w.playing {
		return
	}
	if w.preparing {
		w.time.after(mergeAfter, func() { z.resize(small) })
		return
	}
	size, lasts := largeRangeBytes, mergePhase
	if small {
		size, lasts = smallRangeBytes+w.rng.IntN(2*smallRangeBytes), splitPhase
	}
	done := false
	if n := w.pick(); n != nil && n.up() {
		n.core.Client.Placement(&placementpb.PlacementRequest{
			Action: placementpb.PlacementRequest_ACTION_SET, Permit: placementpb.Unchecked,
			Settings: &placementpb.Settings{RangeMaxBytes: new(uint64(size)), MergeAfterMs: new(uint64(mergeAfter.Milliseconds()))},
		}, func(res *placementpb.PlacementResult, err error) {
			done = err == nil && !res.Refused && res.Outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE
		})
	}
	w.time.after(mergeAfter, func() {
		if done {
			w.time.after(w.upTo(lasts), func() { z.resize(!small) })
		} else {
			z.resize(small)
		}
	})
}

// heard sees a message from the sequencer before the node does.
func (z *sizer) heard(n *simNode, m *placementpb.FromSequencer) {
	if z == nil {
		return
	}
	if order := m.GetSplitOrder(); order != nil {
		z.overloaded[order.RangeId] = order.ByLoad
	}
	if right := m.GetDecided().GetSplit().GetRight(); right.GetAutomaticStart() {
		if !z.decided[right.RangeId] && z.overloaded[m.GetDecided().GetSplit().Left.RangeId] {
			z.w.stats.LoadSplits++
		}
		z.decided[right.RangeId] = true
	}
	for _, d := range m.GetCut().GetDescriptors() {
		if dir := n.core.Router.Directory(); !d.AutomaticStart || dir == nil || dir.ByID(d.RangeId) != nil {
			continue
		}
		if !z.published[d.RangeId] {
			z.published[d.RangeId] = true
			if z.w.opt.Faults {
				z.w.stats.AutomaticSplitsUnderFaults++
			}
		}
	}
}

// splitAnswered takes the answer to a client's split. A boundary that exists is the client's too.
func (z *sizer) splitAnswered(key []byte, res *placementpb.SplitResult, err error) {
	if z != nil && err == nil && (!res.Refused || res.Reason == placementpb.RefusalReason_REFUSAL_REASON_BOUNDARY_EXISTS) {
		z.manual[string(key)] = true
	}
}

// mergeRequested notes that a client wants a range merged into its left neighbour.
func (z *sizer) mergeRequested(rangeID uint64, start []byte) {
	if z != nil {
		z.mergedOnRequest[rangeID], z.released[string(start)] = true, true
	}
}

// merged takes a range that has left the directory.
func (z *sizer) merged(rangeID uint64) {
	if z != nil && !z.mergedOnRequest[rangeID] {
		z.w.stats.AutomaticMerges++
	}
}

// checkManualBoundaries checks that the planner has left the clients' boundaries alone. All nodes
// have the final directory.
func (z *sizer) checkManualBoundaries() error {
	if z == nil {
		return nil
	}
	dir := z.w.remaining()[0].core.Router.Directory()
	for _, key := range slices.Sorted(maps.Keys(z.manual)) {
		if z.released[key] {
			continue
		}
		if d := dir.Lookup([]byte(key)); string(d.Start) != key {
			return fmt.Errorf("the manual boundary %q was merged away: it lies in %v", key, d)
		}
		z.w.stats.ManualBoundaries++
	}
	return nil
}
