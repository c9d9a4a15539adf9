package node

import (
	"github.com/hawser-kv/hawser/internal/hold"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

func newHolds(f *Frontend) *hold.Copy {
	return hold.NewCopy(hold.Config{
		Logger: f.log, HighestFloor: f.highestFloor,
		Possible: func() bool {
			return f.Version.Current() >= placementpb.Version5 && f.Auth.View().Tenants().Len() > 0 && f.backupPolicy().Hold > 0
		},
		Send: func(r *placementpb.HoldRequest) {
			f.Client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Hold{Hold: r}})
		},
	})
}

func (f *Frontend) highestFloor() int64 { return f.Floors.Floor(f.Auth.View().Tenants(), nil, nil) }
