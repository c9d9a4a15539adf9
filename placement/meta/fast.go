package meta

import "github.com/hawser-kv/hawser/proto/placementpb"

// fastRow holds the FastRanges. It is absent while there are none.
const fastRow byte = 'g'

// fast is the part with the leaderships that may get grants without confirmation (R13).
type fast struct{ record *placementpb.FastRanges }

// FastRanges returns those leaderships, or nil. The result is immutable. It may name ranges that
// have since been quiesced or merged away.
func (s *State) FastRanges() *placementpb.FastRanges { return s.fast.record }

func validFastRanges(f *placementpb.FastRanges) bool {
	var last uint64
	for _, r := range f.Ranges {
		if r.GetRangeId() <= last || r.GetTerm() == 0 {
			return false
		}
		last = r.RangeId
	}
	return f.NodeId != 0 && last != 0
}

func (f *fast) apply(e *entry, cmd *placementpb.MetaCommand) (mine bool, err error) {
	c, ok := cmd.Command.(*placementpb.MetaCommand_FastRanges)
	switch {
	case !ok:
		return false, nil
	case len(c.FastRanges.GetRanges()) == 0:
		f.record = nil
		e.drop(rowKey(fastRow))
	case !validFastRanges(c.FastRanges):
		return true, e.invalid("fast ranges %v", c.FastRanges)
	default:
		f.record = c.FastRanges
		e.set(rowKey(fastRow), f.record)
	}
	return true, nil
}

func (f *fast) rows() []rowKind {
	return []rowKind{{fastRow, 0, func(r *row) error {
		m := &placementpb.FastRanges{}
		if err := r.decode(m); err != nil {
			return err
		}
		if !validFastRanges(m) {
			return r.corrupt("fast ranges %v", m)
		}
		f.record = m
		return nil
	}}}
}

func (f *fast) check() error { return nil }
