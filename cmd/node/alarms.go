package node

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/proxy/router"
)

// alarms implements proxy.Alarms: it gives gRPC handlers blocking calls to the alarms and the quota.
type alarms struct {
	*client.Alarms
	quota *quota.Node
}

// OverQuota implements proxy.Alarms.
func (a *alarms) OverQuota(ctx context.Context, bytes int64) bool {
	if a.quota.TryAdmit(bytes) {
		return false
	}
	var fits bool
	background.Run(ctx, func(t *background.Task) { fits = a.quota.Admit(t, background.Forever, bytes) })
	return !fits
}

// StillNoSpace implements proxy.Alarms.
func (a *alarms) StillNoSpace(ctx context.Context) (raised bool) {
	background.Run(ctx, func(t *background.Task) { raised = a.ConfirmNoSpace(t) })
	return raised
}

// Written implements proxy.Alarms.
func (a *alarms) Written(bytes int64) { a.quota.Release(bytes) }

// Change implements proxy.Alarms.
func (a *alarms) Change(ctx context.Context, action pb.AlarmRequest_AlarmAction, member *pb.AlarmMember) (raised []*pb.AlarmMember, changed bool, err error) {
	background.Run(ctx, func(t *background.Task) { raised, changed, err = a.Request(t, background.Forever, action, member) })
	if errors.Is(err, client.ErrAlarmRefused) {
		return nil, false, fmt.Errorf("%w (%w)", router.ErrTooManyRequests, err)
	}
	return raised, changed, askError(ctx, err)
}
