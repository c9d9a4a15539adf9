package meta

import (
	"fmt"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// FastRanges returns the leaderships that may get grants without confirmation (R13), or nil. The result is
// immutable. It may name ranges that have since been quiesced or merged away.
func (s *State) FastRanges() *placementpb.FastRanges { return s.fast }

// Marked returns the ranges of some marks, as far as they still exist.
func (s *State) Marked(marks []*placementpb.RangeTerm) (ranges []*rangepb.RangeDescriptor) {
	for _, mark := range marks {
		if r := s.Range(mark.RangeId); r != nil {
			ranges = append(ranges, r.Desc)
		}
	}
	return ranges
}

// checkFastRanges accepts marks that have a node and terms, and ascend by range.
func checkFastRanges(f *placementpb.FastRanges) error {
	valid, last := f.NodeId != 0 && len(f.Ranges) > 0, uint64(0)
	for _, r := range f.Ranges {
		valid, last = valid && r.GetRangeId() > last && r.GetTerm() != 0, r.GetRangeId()
	}
	if !valid {
		return fmt.Errorf("fast ranges %v", f)
	}
	return nil
}

func (s *State) setFastRanges(e *entry, f *placementpb.FastRanges) error {
	if len(f.GetRanges()) == 0 {
		s.fast = nil
		e.drop(rowKey(fastRow))
		return nil
	}
	if err := checkFastRanges(f); err != nil {
		return e.invalid("%v", err)
	}
	s.fast = f
	e.set(rowKey(fastRow), f)
	return nil
}
