package placementpb

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// MergedDescriptor returns the descriptor of left after it has taken over the keys of right.
// Its epoch is above both, so the epoch of the range that holds a key only grows.
func MergedDescriptor(left, right *rangepb.RangeDescriptor) *rangepb.RangeDescriptor {
	merged := proto.CloneOf(left)
	merged.End, merged.Epoch = right.End, max(left.Epoch, right.Epoch)+1
	merged.Lost = left.Lost.Hull(right.Lost)
	return merged
}

// Extends reports whether the merge is well formed and applies to the descriptor left.
func (m *Merge) Extends(left *rangepb.RangeDescriptor) bool {
	return m.Right != nil && m.Right.RangeId != left.RangeId && left.Span().Meets(m.Right.Span()) &&
		m.RightMark <= m.Revision && proto.Equal(m.Merged, MergedDescriptor(left, m.Right))
}

// Decided returns the entry for the left range, without a meta index.
func (m *Merge) Decided() *Decided {
	return &Decided{RangeId: m.Merged.RangeId, Revision: m.Revision, Entry: &Decided_Merge{Merge: m}}
}

// Decided returns the entry for the range that is split, without a meta index.
func (s *Split) Decided() *Decided {
	return &Decided{RangeId: s.Left.RangeId, Revision: s.Revision, Entry: &Decided_Split{Split: &DecidedSplit{Key: s.Right.Start, Left: s.Left, Right: s.Right}}}
}

// NewDescriptor returns the range's descriptor after a split or a merge, and nil for a
// transaction.
func (d *Decided) NewDescriptor() *rangepb.RangeDescriptor {
	if s := d.GetSplit(); s != nil {
		return s.Left
	}
	return d.GetMerge().GetMerged()
}
