package etcdfile

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The floors are in a row that etcd ignores and keeps. It names the compacted revision that it refines, because
// any later compaction by etcd removes the history below that.

// readFloors sets those that refine the state's compacted revision, if any do.
func (r *Reader) readFloors(s *State) error {
	var row placementpb.RaiseFloors
	if err := proto.Unmarshal(r.meta[floorsKey], &row); err != nil {
		return damaged("the compacted revisions of the tenants cannot be read")
	}
	if len(row.Floors) == 0 || row.GetCompacted() != s.Compacted {
		return nil
	}
	isInvalid := func(f *placementpb.Floor) bool { return f.Revision < -1 || f.Revision > s.Compacted }
	if len(row.Floors[0].Prefix) > 0 || slices.ContainsFunc(row.Floors, isInvalid) {
		return damaged("the compacted revisions of the tenants are invalid")
	}
	s.Floors = row.Floors
	return nil
}
