package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// alarms are this node's copy of those that are raised, and the way to change them
// (etcd/MA1). It follows the cuts: it has what was acknowledged to a client of this
// node. Safe for concurrent use.
type alarms struct {
	nodeID uint64
	client *client.Client
	quota  *quota
	log    *zap.Logger

	raised atomic.Pointer[[]*pb.AlarmMember]
	// noSpace and ours: NOSPACE is raised for some member, and for this node.
	noSpace, ours atomic.Bool
}

// cut takes the alarms of a cut, if it has them.
func (a *alarms) cut(c *placementpb.Cut) {
	if c.Alarms == nil {
		return
	}
	members := alarmMembers(c.Alarms)
	noSpace, ours := false, false
	for _, m := range members {
		if m.Alarm == pb.AlarmType_NOSPACE {
			noSpace = true
			ours = ours || m.MemberID == a.nodeID
		}
	}
	a.raised.Store(&members)
	a.noSpace.Store(noSpace)
	a.ours.Store(ours)
}

func alarmMembers(l *placementpb.AlarmList) []*pb.AlarmMember {
	members := make([]*pb.AlarmMember, 0, len(l.GetAlarms()))
	for _, m := range l.GetAlarms() {
		members = append(members, &pb.AlarmMember{MemberID: m.MemberId, Alarm: pb.AlarmType(m.Kind)})
	}
	return members
}

// Raised returns the alarms that are raised, by kind and member. Nobody may change
// them.
func (a *alarms) Raised() []*pb.AlarmMember {
	if p := a.raised.Load(); p != nil {
		return *p
	}
	return nil
}

// NoSpace says whether NOSPACE is raised for some member.
func (a *alarms) NoSpace() bool { return a.noSpace.Load() }

// Written implements proxy.Alarms.
func (a *alarms) Written(bytes int64) { a.quota.release(bytes) }

// OverQuota says whether so many more bytes exceed the quota of this node. Then NOSPACE is
// raised for it, as by etcd when it refuses a put.
func (a *alarms) OverQuota(ctx context.Context, bytes int64) bool {
	if fits, err := a.quota.admit(ctx, bytes); fits || err != nil {
		return !fits
	}
	alarm := &pb.AlarmMember{MemberID: a.nodeID, Alarm: pb.AlarmType_NOSPACE}
	_, changed, err := a.Change(ctx, pb.AlarmRequest_ACTIVATE, alarm)
	switch {
	case err != nil:
		a.log.Debug("NOSPACE is not raised: the next put tries again", zap.Error(err))
	case changed:
		a.log.Warn("quota exceeded; raising the NOSPACE alarm until it is disarmed",
			zap.Int64("used-bytes", a.quota.inUse()), zap.Int64("quota-bytes", a.quota.bytes))
	}
	return true
}

// Change raises or disarms an alarm, or nothing, and returns those that are raised then
// and whether it changed something. While the sequencer does not serve it is asked
// again, until ctx ends. Errors are those of the router.
func (a *alarms) Change(ctx context.Context, action pb.AlarmRequest_AlarmAction, alarm *pb.AlarmMember) (raised []*pb.AlarmMember, changed bool, err error) {
	what := placementpb.AlarmAction_ALARM_ACTION_LIST
	switch action {
	case pb.AlarmRequest_ACTIVATE:
		what = placementpb.AlarmAction_ALARM_ACTION_RAISE
	case pb.AlarmRequest_DEACTIVATE:
		what = placementpb.AlarmAction_ALARM_ACTION_DISARM
	}
	res, err := ask(ctx, func(done func(*placementpb.AlarmResult, error)) func() {
		return a.client.Alarm(what, &placementpb.Alarm{Kind: int32(alarm.GetAlarm()), MemberId: alarm.GetMemberID()}, done)
	})
	switch {
	case err != nil:
		return nil, false, err
	case res.Refused:
		return nil, false, fmt.Errorf("%w (alarm refused: %s)", router.ErrTooManyRequests, res.Reason)
	}
	return alarmMembers(res.Alarms), res.Changed, nil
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
