package node

import (
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

func newHolds(s *session) *tenancy.HoldCopy {
	return tenancy.NewHoldCopy(tenancy.HoldConfig{
		Logger: s.log, HighestFloor: s.highestFloor,
		Possible: func() bool { return s.tenants().Len() > 0 && s.backupPolicy().Hold > 0 },
		Send: func(r *placementpb.HoldRequest) {
			s.Client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Hold{Hold: r}})
		},
	})
}

func (s *session) highestFloor() int64 { return s.Floors.Floor(s.tenants(), nil, nil) }

// floorsAt implements backupsource.Source.Floors.
func (f *Frontend) floorsAt(at router.Point) (*placementpb.TenantSet, tenancy.Floors) {
	tenants := f.tenants()
	return tenants, f.Floors.At(tenants, at.Compacted, at.Revision)
}
