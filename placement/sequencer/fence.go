package sequencer

import (
	"slices"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// fence keeps a new sequencer from serving while an earlier one could still get an unconfirmed
// grant into a log (R13). Either of two facts lifts it:
//
//   - The earlier sequencer's node has seen this epoch, and so drops all older grants.
//   - Every marked range has committed an entry of a later term than its mark's.
type fence struct {
	// holder is the node of the earlier sequencer.
	holder uint64
	// open are the marked leaderships that are not known to have ended.
	open []*placementpb.RangeTerm
}

func fenceOf(st *meta.State) fence {
	f := fence{holder: st.FastRanges().GetNodeId()}
	for _, mark := range st.FastRanges().GetRanges() {
		// An inactive range was closed to grants, and only a committed entry reopens it.
		if r := st.Range(mark.RangeId); r != nil && r.Active {
			f.open = append(f.open, mark)
		}
	}
	return f
}

func (f *fence) lifted() bool { return len(f.open) == 0 }

// subscribed takes the subscription of a node that has seen the current epoch.
func (f *fence) subscribed(nodeID uint64) {
	if nodeID == f.holder {
		f.open = nil
	}
}

// reported takes the term of an entry that is committed in a range's log.
func (f *fence) reported(r *placementpb.RangeTerm) {
	f.open = slices.DeleteFunc(f.open, func(mark *placementpb.RangeTerm) bool {
		return mark.RangeId == r.RangeId && mark.Term < r.Term
	})
}

// poll asks a node's replicas of the open ranges to report a later term.
func (f *fence) poll(n *node, d *directory, p *speech) {
	if n.session == 0 || n.ended {
		return
	}
	for _, mark := range f.open {
		if d.get(mark.RangeId).desc.ReplicaOn(n.id) != nil {
			p.tell(n, &placementpb.FromSequencer_FencePoll{FencePoll: mark})
		}
	}
}

// Fence returns the node and the ranges that keep a new sequencer from serving, or nil.
func (s *Sequencer) Fence() *placementpb.SequencerFence {
	if s.fence.lifted() {
		return nil
	}
	return &placementpb.SequencerFence{Predecessor: s.fence.holder, Ranges: s.committed.Marked(s.fence.open)}
}
