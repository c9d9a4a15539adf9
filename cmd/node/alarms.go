package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/space/alarm"
	"github.com/hawser-kv/hawser/space/quota"
)

// alarms implements proxy.Alarms: it gives gRPC handlers blocking calls to the alarms and the quota.
type alarms struct {
	*alarm.Set
	quota *quota.Quota
}

// proxyAlarms returns the alarms of a standalone proxy, which has no quota.
func proxyAlarms(nodeID uint64, sequencer alarm.Sequencer) *alarms {
	return &alarms{Set: alarm.NewSet(nodeID, sequencer), quota: quota.New(quota.Config{})}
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

// Written implements proxy.Alarms.
func (a *alarms) Written(bytes int64) { a.quota.Release(bytes) }

// Change implements proxy.Alarms.
func (a *alarms) Change(ctx context.Context, action pb.AlarmRequest_AlarmAction, member *pb.AlarmMember) (raised []*pb.AlarmMember, changed bool, err error) {
	background.Run(ctx, func(t *background.Task) { raised, changed, err = a.Request(t, background.Forever, action, member) })
	if errors.Is(err, alarm.ErrRefused) {
		return nil, false, fmt.Errorf("%w (%w)", router.ErrTooManyRequests, err)
	}
	return raised, changed, askError(ctx, err)
}

// tellDamage raises CORRUPT for this node when damage is found, so that all nodes show
// it, and after a restart, too, until it is disarmed. The node disarms it once it has
// erased all its corrupt replicas.
func (n *Node) tellDamage() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		<-n.stopping
		cancel()
	}()
	t := time.NewTicker(time.Second)
	defer t.Stop()
	var failing episode
	// told counts the findings that the alarm was raised for, and cleared the erased replicas
	// that it was disarmed for.
	var told, cleared int64
	for {
		select {
		case <-n.stopping:
			return
		case <-t.C:
		}
		repaired := n.core.Cluster.repaired.Load()
		ranges, outside := n.core.Damaged()
		found := int64(len(ranges))
		if outside {
			found++
		}
		action := pb.AlarmRequest_ACTIVATE
		switch {
		case found == 0 && repaired > cleared:
			action = pb.AlarmRequest_DEACTIVATE
		case found == 0 || found+repaired <= told:
			continue
		}
		_, _, err := n.core.Alarms.Change(ctx, action, &pb.AlarmMember{MemberID: n.core.NodeID, Alarm: pb.AlarmType_CORRUPT})
		if failing.begins(err) && ctx.Err() == nil && n.core.Err() == nil {
			n.log.Warn("failed to change the CORRUPT alarm; retrying", zap.Stringer("action", action), zap.Error(err))
		}
		if err == nil {
			if told = found + repaired; found == 0 {
				cleared = repaired
			}
		}
	}
}
