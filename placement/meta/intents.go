package meta

import (
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// EndsIntent reports whether after is what an intent can make of the descriptor before: the
// next replica set version, with the change made or declined.
func EndsIntent(before *rangepb.RangeDescriptor, in *placementpb.ReplicaIntent, after *rangepb.RangeDescriptor) bool {
	for _, change := range []*rangepb.ReplicaChange{in.Change, nil} {
		if want, err := before.After(change); err == nil && proto.Equal(want, after) {
			return true
		}
	}
	return false
}

// changeReplicas ends and begins intents. A range with an intent is active, and is neither
// split nor deactivated until the intent has ended.
func (s *State) changeReplicas(e *entry, c *placementpb.ChangeReplicas) error {
	changed := map[uint64]*Range{}
	var order []uint64
	// edit returns a copy, so that an invalid command changes nothing.
	edit := func(id uint64) *Range {
		if changed[id] == nil && s.ranges[id] != nil {
			changed[id], order = new(*s.ranges[id]), append(order, id)
		}
		return changed[id]
	}
	for _, desc := range c.Ended {
		r := edit(desc.RangeId)
		if r == nil || r.Intent == nil || !EndsIntent(r.Desc, r.Intent, desc) {
			return e.invalid("descriptor %v ends no intent", desc)
		}
		r.Desc, r.Intent = desc, nil
	}
	for _, in := range c.Begun {
		r := edit(in.RangeId)
		if r == nil || !r.Active || r.Intent != nil || in.Version != r.Desc.ReplicaSetVersion {
			return e.invalid("intent %v of a range that is unknown, inactive, busy or at another version", in)
		}
		if _, err := r.Desc.After(in.Change); err != nil {
			return e.invalid("intent: %v", err)
		}
		r.Intent = in
	}
	for _, id := range order {
		*s.ranges[id] = *changed[id]
		e.setRange(s.ranges[id])
	}
	return nil
}
