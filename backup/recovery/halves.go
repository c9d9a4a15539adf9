package recovery

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// parentsOfHalves finds the ranges that a survivor holds, and that the directory shows to have had one
// split and no other change since. It returns their descriptors by the IDs of both halves.
func (e *evidence) parentsOfHalves() map[uint64]*rangepb.RangeDescriptor {
	directory := e.meta.state.Ranges()
	position := make(map[uint64]int, len(directory))
	for i, r := range directory {
		position[r.Desc.RangeId] = i
	}
	parents := make(map[uint64]*rangepb.RangeDescriptor)
	for _, r := range e.readable() {
		i, listed := position[r.applied.RangeId]
		if !listed || i+1 == len(directory) {
			continue
		}
		left, right := directory[i].Desc, directory[i+1].Desc
		if bytes.Equal(right.End, r.applied.End) && succeeds(left, r.applied) && succeeds(right, r.applied) {
			parents[left.RangeId], parents[right.RangeId] = r.applied, r.applied
		}
	}
	return parents
}

// succeeds reports whether d has the next epoch after parent, and the same replicas.
func succeeds(d, parent *rangepb.RangeDescriptor) bool {
	same := func(a, b *rangepb.Replica) bool { return proto.Equal(a, b) }
	return d.Epoch == parent.Epoch+1 && slices.EqualFunc(d.Replicas, parent.Replicas, same)
}
