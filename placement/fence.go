package placement

import (
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Fence returns what keeps a new sequencer on this node from serving (R13), or nil.
func (s *Service) Fence() *placementpb.SequencerFence { return locked(s, s.mu.seq.Fence) }

// FastRanges returns the ranges that have a mark in this node's replica of the meta group (R13).
func (s *Service) FastRanges() []*rangepb.RangeDescriptor {
	return ofState(s, func(st *meta.State) []*rangepb.RangeDescriptor { return st.Marked(st.FastRanges().GetRanges()) })
}
