package backup

import (
	"maps"
	"testing"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestFloorsOfAPoint(t *testing.T) {
	file := func(compacted int64, floors tenancy.RetainedFloors) *archive.File {
		return &archive.File{Summary: archive.Summary{Compacted: compacted, Floors: floors}}
	}
	a, b := &placementpb.Tenant{Id: 1, Prefix: []byte("a"), Created: 2}, &placementpb.Tenant{Id: 2, Prefix: []byte("b"), Created: 3}
	full, next := file(10, tenancy.RetainedFloors{0: -1, 1: 10, 2: 3}), file(10, tenancy.RetainedFloors{0: -1, 1: 18, 2: 12})
	for name, c := range map[string]struct {
		revision int64
		files    []*archive.File
		tenants  []*placementpb.Tenant
		want     tenancy.RetainedFloors
	}{
		"the end":                      {20, []*archive.File{full, next}, []*placementpb.Tenant{a, b}, tenancy.RetainedFloors{0: -1, 1: 18, 2: 12}},
		"before a compaction":          {15, []*archive.File{full, next}, []*placementpb.Tenant{a, b}, tenancy.RetainedFloors{0: -1, 1: 10, 2: 12}},
		"a removed tenant":             {20, []*archive.File{full, next}, []*placementpb.Tenant{b}, tenancy.RetainedFloors{0: 10, 2: 12}},
		"a full backup without floors": {20, []*archive.File{file(14, nil), next}, []*placementpb.Tenant{a, b}, tenancy.RetainedFloors{0: 14, 1: 18, 2: 14}},
	} {
		if got := floorsOf(&archive.Point{Revision: c.revision, Files: c.files}, placementpb.NewTenantSet(c.tenants), outsideFloors{}).Current; !maps.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestARemovedTenantsFloorStaysWithItsPrefix(t *testing.T) {
	file := func(floors tenancy.RetainedFloors) *archive.File {
		return &archive.File{Summary: archive.Summary{Compacted: 10, Floors: floors}}
	}
	removedAt := func(revision int64) []*placementpb.Floor {
		return []*placementpb.Floor{{Revision: 3}, {Tenant: 1, Prefix: []byte("a"), Revision: revision}}
	}
	before, after := file(tenancy.RetainedFloors{0: 2, 1: 10}), file(tenancy.RetainedFloors{0: 10})
	for name, c := range map[string]struct {
		full          *archive.File
		known         outsideFloors
		prefix, other int64
	}{
		"removed before the full backup": {after, outsideFloors{first: removedAt(10), last: removedAt(10)}, 10, 3},
		"removed in an increment":        {before, outsideFloors{last: removedAt(15)}, 15, 3},
		"removed after the point":        {before, outsideFloors{last: removedAt(25)}, 10, 3},
		"a full backup of 0.8.0":         {after, outsideFloors{last: removedAt(10)}, 10, 10},
	} {
		p := &archive.Point{Revision: 20, Files: []*archive.File{c.full, file(tenancy.RetainedFloors{0: c.known.last[1].Revision})}}
		if got := floorsOf(p, nil, c.known).ByKey(nil); got.At([]byte("a")) != c.prefix || got.At([]byte("b")) != c.other {
			t.Errorf("%s: got %v, want %d and %d", name, got, c.prefix, c.other)
		}
	}
}

// The full backup has only the newest version of each key of such a tenant, and a restore leaves the tenant out.
func TestATenantThatIsNewerThanTheFullBackupLeavesItsFloor(t *testing.T) {
	const revision = 20
	newer := placementpb.NewTenantSet([]*placementpb.Tenant{{Id: 1, Prefix: []byte("a"), Created: revision + 5}})
	recorded := tenancy.FloorsAt(placementpb.Floors{0: 3}, nil, newer, 3, revision).ByID(newer, 3)
	p := &archive.Point{Revision: revision, Files: []*archive.File{{Summary: archive.Summary{Compacted: revision, Floors: recorded}}}}
	got := floorsOf(p, nil, outsideFloors{recorded: newer}).ByKey(nil)
	if got.At([]byte("a")) != revision || got.At([]byte("b")) != 3 {
		t.Errorf("got %v, want %d for the tenant's prefix and 3 for the other keys", got, revision)
	}
}
