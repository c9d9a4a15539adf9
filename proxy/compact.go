package proxy

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
)

// compactionCall is the part of a keyCall that only a Compact has.
type compactionCall struct {
	request  *pb.CompactionRequest
	response *pb.CompactionResponse
	// by is the caller for whom this cluster has compacted.
	by caller
}

// Compact forgets old revisions (etcd/C1 to etcd/C3) of the caller's tenant or, for root, of the keys outside all
// tenants.
func (s *kvServer) Compact(ctx context.Context, r *pb.CompactionRequest) (_ *pb.CompactionResponse, err error) {
	defer s.Metrics.observe(s.Metrics.requests.compaction, time.Now(), &err)
	c, _ := s.Guard.who(ctx) // executeCompaction reports a bad token.
	call := &compactionCall{request: r}
	out := keyCall{s: s, caller: c, asked: new(mvcc.Request), compaction: call, gates: compactionGates}.next(ctx)
	if out.err != nil {
		return nil, toGRPC(out.err)
	}
	return call.response, nil
}

// moveCompaction is passMove for a compaction.
func moveCompaction(ctx context.Context, k keyCall) keyOutcome {
	call := movingCall{writes: true, reserve: func() (func(), error) { return k.reserve(ctx, k.asked) }}
	k.compaction.response = &pb.CompactionResponse{}
	if forwarded, err := k.s.forward.moveUnary(ctx, call, pb.KV_Compact_FullMethodName, k.compaction.request, k.compaction.response); forwarded {
		return keyOutcome{err: err}
	}
	return k.next(ctx)
}

// admitCompaction is passAdmission for a compaction. Only a tenant's waits, as a heavy write. A physical one keeps its
// turn, but not its place in the window, until the history of the caller's keys is removed (R15).
func admitCompaction(ctx context.Context, k keyCall) (out keyOutcome) {
	if k.source != nil {
		return k.next(ctx)
	}
	stepAside := func() {}
	if k.caller.space.ID() != 0 {
		r := admission.ForLease(clientOf(ctx, k.caller.principal()), admission.Write)
		r.Tenant, r.Heavy = true, true
		t, err := k.s.gate.enter(ctx, r)
		if err != nil {
			return keyOutcome{err: err}
		}
		defer func() { t.Done(out.err == nil) }()
		stepAside = t.StepAside
	}
	if out = k.next(ctx); out.err != nil || !k.compaction.request.Physical {
		return out
	}
	stepAside()
	by, revision := &k.compaction.by, k.compaction.request.Revision
	var err error
	if tenants := by.view.Tenants(); tenants == nil {
		err = k.s.Storage.WaitCompacted(ctx, revision)
	} else {
		err = k.s.Storage.AwaitFloors(ctx, tenancy.OnlyFloor(by.space.Tenant(), tenants, revision))
	}
	return keyOutcome{err: toGRPC(err)}
}

// executeCompaction compacts this cluster, or the follower's source.
func executeCompaction(ctx context.Context, k keyCall) keyOutcome {
	s, call := k.s, k.compaction
	call.response = &pb.CompactionResponse{}
	if k.source != nil {
		// The source must not forget what this cluster has yet to receive.
		if err := s.Standby.CatchUp(ctx, k.source); err != nil {
			return keyOutcome{err: err}
		}
		return keyOutcome{err: s.forward.call(ctx, k.source, pb.KV_Compact_FullMethodName, call.request, call.response)}
	}
	for {
		c, err := s.Guard.adminOrTenant(ctx)
		if err == nil {
			err = s.Guard.count(c.mayChangeTenant())
		}
		if err != nil {
			return keyOutcome{err: err}
		}
		revision, err := s.Router.Compact(ctx, s.Guard.permit(&c, true), c.space.ID(), call.request.Revision)
		if err == nil {
			call.by = c
			call.response.Header = s.headerAt(revision)
		}
		if !s.Guard.again(ctx, &c, err) {
			return keyOutcome{err: err}
		}
	}
}
