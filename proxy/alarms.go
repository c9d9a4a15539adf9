package proxy

import (
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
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
}

// LaggingAlarms is implemented by Alarms that can lag behind a disarm through another node.
type LaggingAlarms interface {
	// StillNoSpace is NoSpace as the sequencer knows it. It takes a round trip, and falls back on NoSpace.
	StillNoSpace(ctx context.Context) bool
}

// warnings are the alarms that this node shows: those that are raised, and what it
// finds here and now.
type warnings struct {
	alarms   Alarms
	lagging  LaggingAlarms // may be nil
	storage  Storage
	memberID uint64
}

func (c *Config) warnings() *warnings {
	return &warnings{alarms: c.Alarms, lagging: c.extensions().laggingAlarms, storage: c.Storage, memberID: c.MemberID}
}

// on returns all of them, by kind and member.
func (w *warnings) on() []*pb.AlarmMember { return w.with(w.alarms.Raised()) }

// with adds to those that are raised NOSPACE while the disk is low on space, which
// unlike an alarm ends by itself when there is room, and CORRUPT when this node has
// found damage, until that is repaired. etcd refuses all writes under CORRUPT; here
// those to what is not damaged go on.
func (w *warnings) with(raised []*pb.AlarmMember) []*pb.AlarmMember {
	on := slices.Clone(raised)
	add := func(kind pb.AlarmType) {
		here := func(a *pb.AlarmMember) bool { return a.Alarm == kind && a.MemberID == w.memberID }
		if !slices.ContainsFunc(on, here) {
			on = append(on, &pb.AlarmMember{MemberID: w.memberID, Alarm: kind})
		}
	}
	if w.storage.LowSpace() {
		add(pb.AlarmType_NOSPACE)
	}
	if ranges, outside := w.storage.Damaged(); len(ranges) > 0 || outside {
		add(pb.AlarmType_CORRUPT)
	}
	slices.SortFunc(on, func(a, b *pb.AlarmMember) int {
		return cmp.Or(cmp.Compare(a.Alarm, b.Alarm), cmp.Compare(a.MemberID, b.MemberID))
	})
	return on
}

// full reports that what takes room is refused (etcd/X12).
func (w *warnings) full(ctx context.Context) bool { return w.rejects(ctx, 0) }

// rejects is full for a request of so many bytes; see Alarms.OverQuota.
func (w *warnings) rejects(ctx context.Context, bytes int64) bool {
	return w.storage.LowSpace() || w.alarmed(ctx) || w.alarms.OverQuota(ctx, bytes)
}

// alarmed reports whether NOSPACE rejects a write. It waits only if this node's copy has the alarm.
func (w *warnings) alarmed(ctx context.Context) bool {
	if !w.alarms.NoSpace() {
		return false
	}
	return w.lagging == nil || w.lagging.StillNoSpace(ctx)
}

// putBytes returns the size of the keys and values that a request may put.
func putBytes(req *mvcc.Request) int64 {
	return int64(len(req.Put.GetKey())+len(req.Put.GetValue())) + txnPutBytes(req.Txn)
}

// txnPutBytes counts the larger branch.
func txnPutBytes(t *pb.TxnRequest) (most int64) {
	for _, ops := range [2][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		var bytes int64
		for _, op := range ops {
			put := op.GetRequestPut()
			bytes += int64(len(put.GetKey())+len(put.GetValue())) + txnPutBytes(op.GetRequestTxn())
		}
		most = max(most, bytes)
	}
	return most
}

// putsSomething reports whether the request has a put in any branch: that is
// what a full store refuses (etcd/X12).
func putsSomething(req *mvcc.Request) bool {
	return req.Put != nil || req.Txn != nil && txnPuts(req.Txn)
}

func txnPuts(t *pb.TxnRequest) bool {
	for _, ops := range [2][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			switch u := op.GetRequest().(type) {
			case *pb.RequestOp_RequestPut:
				return true
			case *pb.RequestOp_RequestTxn:
				if txnPuts(u.RequestTxn) {
					return true
				}
			}
		}
	}
	return false
}

// Alarm lists, raises or disarms alarms (etcd/MA1). What is no alarm that is raised,
// but what this node finds, cannot be disarmed: it ends when what it tells of ends.
func (s *maintenanceServer) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	check := s.guard.admin
	if r.Action == pb.AlarmRequest_GET {
		check = s.guard.known
	}
	if _, err := check(ctx); err != nil {
		return nil, toGRPC(err)
	}
	ctx, cancel := context.WithTimeout(ctx, s.requestTimeout)
	defer cancel()
	alarm := &pb.AlarmMember{MemberID: r.MemberID, Alarm: r.Alarm}
	action := r.Action
	if r.Alarm == pb.AlarmType_NONE || action != pb.AlarmRequest_ACTIVATE && action != pb.AlarmRequest_DEACTIVATE {
		action = pb.AlarmRequest_GET // nothing to change, and in its place among the changes all the same
	}
	raised, changed, err := s.warnings.alarms.Change(ctx, action, alarm)
	if err != nil {
		return nil, toGRPC(err)
	}
	resp := &pb.AlarmResponse{Header: &pb.ResponseHeader{}}
	switch {
	case r.Action == pb.AlarmRequest_GET:
		for _, a := range s.warnings.with(raised) {
			if r.Alarm == pb.AlarmType_NONE || r.Alarm == a.Alarm {
				resp.Alarms = append(resp.Alarms, a)
			}
		}
	case action == pb.AlarmRequest_ACTIVATE, action == pb.AlarmRequest_DEACTIVATE && changed:
		resp.Alarms = append(resp.Alarms, alarm)
	}
	s.hdr.fill(resp.Header)
	return resp, nil
}
