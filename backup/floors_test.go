package backup

import (
	"maps"
	"testing"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/tenancy/retained"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func TestFloorsOfAPoint(t *testing.T) {
	file := func(compacted int64, floors retained.Floors) *archive.File {
		return &archive.File{Summary: archive.Summary{Compacted: compacted, Floors: floors}}
	}
	a, b := &placementpb.Tenant{Id: 1, Prefix: []byte("a"), Created: 2}, &placementpb.Tenant{Id: 2, Prefix: []byte("b"), Created: 3}
	full, next := file(10, retained.Floors{0: -1, 1: 10, 2: 3}), file(10, retained.Floors{0: -1, 1: 18, 2: 12})
	for name, c := range map[string]struct {
		revision int64
		files    []*archive.File
		tenants  []*placementpb.Tenant
		want     retained.Floors
	}{
		"the end":                      {20, []*archive.File{full, next}, []*placementpb.Tenant{a, b}, retained.Floors{0: -1, 1: 18, 2: 12}},
		"before a compaction":          {15, []*archive.File{full, next}, []*placementpb.Tenant{a, b}, retained.Floors{0: -1, 1: 10, 2: 12}},
		"a removed tenant":             {20, []*archive.File{full, next}, []*placementpb.Tenant{b}, retained.Floors{0: 10, 2: 12}},
		"a full backup without floors": {20, []*archive.File{file(14, nil), next}, []*placementpb.Tenant{a, b}, retained.Floors{0: 14, 1: 18, 2: 14}},
	} {
		if got := floorsOf(&archive.Point{Revision: c.revision, Files: c.files}, placementpb.NewTenantSet(c.tenants)); !maps.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
