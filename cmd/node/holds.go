package node

import (
	"errors"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/tenancy/floors"
	"github.com/hawser-kv/hawser/internal/tenancy/hold"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

func newHolds(f *Frontend) *hold.Copy {
	return hold.NewCopy(hold.Config{
		Logger: f.log, HighestFloor: f.highestFloor,
		Possible: func() bool {
			return f.Auth.View().Tenants().Len() > 0 && f.backupPolicy().Hold > 0
		},
		Send: func(r *placementpb.HoldRequest) {
			f.Client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Hold{Hold: r}})
		},
	})
}

func (f *Frontend) highestFloor() int64 { return f.Floors.Floor(f.Auth.View().Tenants(), nil, nil) }

// floorsAt implements proxy.BackupSource.Floors.
func (f *Frontend) floorsAt(at router.Point) (*placementpb.TenantSet, floors.Set) {
	tenants := f.Auth.View().Tenants()
	return tenants, f.Floors.At(tenants, at.Compacted, at.Revision)
}

// raiseCopiedFloors implements follow.Config.RaiseFloors.
func (f *Frontend) raiseCopiedFloors(t *background.Task, writer uint64, floors []*placementpb.Floor) error {
	request := &placementpb.CompactRequest{Permit: placementpb.Unchecked, Writer: writer, Retention: &placementpb.RaiseFloors{Floors: floors}}
	err := background.AwaitErr(t, ingest.Timeout, func(done func(error)) func() { return f.Router.StartCompact(request, done) })
	if errors.Is(err, mvcc.ErrCompacted) { // nothing has risen
		return nil
	}
	return err
}
