package proxy

import (
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Alarms are those that are raised in the cluster until somebody disarms them
// (etcd/MA1). Safe for concurrent use.
type Alarms interface {
	// Raised returns them as this node knows them, by kind and member; cheap. They are
	// not changed.
	Raised() []*pb.AlarmMember
	// NoSpace reports that NOSPACE is raised for some member; cheap.
	NoSpace() bool
	// OverQuota reports that so many more bytes exceed this node's quota, after it has raised
	// NOSPACE for it. It is cheap while they do not. They then count as used, and the caller
	// calls Written when its request has ended.
	OverQuota(ctx context.Context, bytes int64) bool
	Written(bytes int64)
	// Change raises or disarms an alarm, or does nothing (GET), and returns those that
	// are raised then, and whether it changed something. Errors are those of the router.
	Change(ctx context.Context, action pb.AlarmRequest_AlarmAction, alarm *pb.AlarmMember) (raised []*pb.AlarmMember, changed bool, err error)
	// StillNoSpace is NoSpace as the sequencer knows it, after a disarm through another node. It takes a round trip, and falls back on NoSpace.
	StillNoSpace(ctx context.Context) bool
}

// shownAlarms returns those that are raised, and what this node finds here and now, by kind and member.
func (c *Config) shownAlarms() []*pb.AlarmMember { return c.withOwnAlarms(c.Alarms.Raised()) }

// withOwnAlarms adds to those that are raised NOSPACE while the disk is low on space, which
// unlike an alarm ends by itself when there is room, and CORRUPT when this node has
// found damage, until that is repaired. etcd refuses all writes under CORRUPT; here
// those to what is not damaged go on.
func (c *Config) withOwnAlarms(raised []*pb.AlarmMember) []*pb.AlarmMember {
	on := slices.Clone(raised)
	if c.Storage.LowSpace() {
		on = append(on, &pb.AlarmMember{MemberID: c.MemberID, Alarm: pb.AlarmType_NOSPACE})
	}
	if ranges, outside := c.Storage.Damaged(); len(ranges) > 0 || outside {
		on = append(on, &pb.AlarmMember{MemberID: c.MemberID, Alarm: pb.AlarmType_CORRUPT})
	}
	slices.SortFunc(on, func(a, b *pb.AlarmMember) int {
		return cmp.Or(cmp.Compare(a.Alarm, b.Alarm), cmp.Compare(a.MemberID, b.MemberID))
	})
	return slices.CompactFunc(on, func(a, b *pb.AlarmMember) bool { return a.Alarm == b.Alarm && a.MemberID == b.MemberID })
}

// lacksSpace reports that a request which puts so many bytes is refused (etcd/X12); see Alarms.OverQuota. It waits
// only if this node's copy has the NOSPACE alarm.
func (c *Config) lacksSpace(ctx context.Context, bytes int64) bool {
	return c.Storage.LowSpace() || c.Alarms.NoSpace() && c.Alarms.StillNoSpace(ctx) || c.Alarms.OverQuota(ctx, bytes)
}

// putBytes returns the size of the keys and values of a put, and of a transaction's larger branch. Both may be nil.
func putBytes(put *pb.PutRequest, t *pb.TxnRequest) (most int64) {
	for _, ops := range [2][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		var bytes int64
		for _, op := range ops {
			bytes += putBytes(op.GetRequestPut(), op.GetRequestTxn())
		}
		most = max(most, bytes)
	}
	return most + int64(len(put.GetKey())+len(put.GetValue()))
}

// Alarm lists, raises or disarms alarms (etcd/MA1). What is no alarm that is raised,
// but what this node finds, cannot be disarmed: it ends when what it tells of ends.
func (s *maintenanceServer) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	check := s.Guard.Admin
	if r.Action == pb.AlarmRequest_GET {
		check = s.Guard.Known
	}
	if _, err := check(ctx); err != nil {
		return nil, ToGRPC(err)
	}
	ctx, cancel := context.WithTimeout(ctx, s.RequestTimeout)
	defer cancel()
	alarm := &pb.AlarmMember{MemberID: r.MemberID, Alarm: r.Alarm}
	action := r.Action
	if r.Alarm == pb.AlarmType_NONE || action != pb.AlarmRequest_ACTIVATE && action != pb.AlarmRequest_DEACTIVATE {
		action = pb.AlarmRequest_GET // nothing to change, and in its place among the changes all the same
	}
	raised, changed, err := s.Alarms.Change(ctx, action, alarm)
	if err != nil {
		return nil, ToGRPC(err)
	}
	resp := &pb.AlarmResponse{Header: s.headerAt(0)}
	switch {
	case r.Action == pb.AlarmRequest_GET:
		for _, a := range s.withOwnAlarms(raised) {
			if r.Alarm == pb.AlarmType_NONE || r.Alarm == a.Alarm {
				resp.Alarms = append(resp.Alarms, a)
			}
		}
	case action == pb.AlarmRequest_ACTIVATE, action == pb.AlarmRequest_DEACTIVATE && changed:
		resp.Alarms = append(resp.Alarms, alarm)
	}
	return resp, nil
}
