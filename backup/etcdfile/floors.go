package etcdfile

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The floors are in a row that etcd ignores and keeps. It names the compacted revision that it refines, because
// any later compaction by etcd removes the history below that.

// floors returns those that refine the file's compacted revision, if any do.
func (r *Reader) floors(compacted int64) ([]*placementpb.Floor, error) {
	var row placementpb.RaiseFloors
	if err := proto.Unmarshal(r.meta[floorsKey], &row); err != nil {
		return nil, damaged("the compacted revisions of the tenants cannot be read")
	}
	if len(row.Floors) == 0 || row.GetCompacted() != compacted {
		return nil, nil
	}
	isInvalid := func(f *placementpb.Floor) bool { return f.Revision < -1 || f.Revision > compacted }
	if len(row.Floors[0].Prefix) > 0 || slices.ContainsFunc(row.Floors, isInvalid) {
		return nil, damaged("the compacted revisions of the tenants are invalid")
	}
	return row.Floors, nil
}
