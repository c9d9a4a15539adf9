package proxy

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
)

// Compaction is the part of a KeyCall that only a Compact has.
type Compaction struct {
	Request *pb.CompactionRequest
	// Response is set by the gate that answers.
	Response *pb.CompactionResponse
	// by is the caller for whom this cluster has compacted.
	by guard.Caller
}

// Compact forgets old revisions (etcd/C1 to etcd/C3) of the caller's tenant or, for root, of the keys outside all
// tenants.
func (s *kvServer) Compact(ctx context.Context, r *pb.CompactionRequest) (_ *pb.CompactionResponse, err error) {
	defer s.Metrics.observe(s.Metrics.requests.compaction, time.Now(), &err)
	c, _ := s.Guard.Who(ctx) // ExecuteCompaction reports a bad token.
	call := &Compaction{Request: r}
	out := KeyCall{s: s, Caller: c, Asked: new(mvcc.Request), Compaction: call, Ahead: s.addOns.Compaction}.Next(ctx)
	if out.Err != nil {
		return nil, ToGRPC(out.Err)
	}
	return call.Response, nil
}

// AdmitCompaction is Admit for a compaction. Only a tenant's waits, as a heavy write. A physical one keeps its
// turn, but not its place in the window, until the history of the caller's keys is removed (R15).
func AdmitCompaction(ctx context.Context, k KeyCall) (out KeyOutcome) {
	stepAside := func() {}
	if k.Caller.InTenant() {
		r := admission.ForLease(clientOf(ctx, k.Caller.Principal()), admission.Write)
		r.Tenant, r.Heavy = true, true
		t, err := k.s.admitter.enter(ctx, r)
		if err != nil {
			return KeyOutcome{Err: err}
		}
		defer func() { t.Done(out.Err == nil) }()
		stepAside = t.StepAside
	}
	out = k.Next(ctx)
	if out.Err != nil || !k.Compaction.Request.Physical {
		return out
	}
	stepAside()
	by, revision := &k.Compaction.by, k.Compaction.Request.Revision
	var err error
	if tenants := by.View.Tenants(); tenants == nil {
		err = k.s.Storage.WaitCompacted(ctx, revision)
	} else {
		err = k.s.Storage.AwaitFloors(ctx, tenancy.OnlyFloor(by.Space.Tenant(), tenants, revision))
	}
	return KeyOutcome{Err: ToGRPC(err)}
}

// ExecuteCompaction compacts this cluster.
func ExecuteCompaction(ctx context.Context, k KeyCall) KeyOutcome {
	s, call := k.s, k.Compaction
	call.Response = &pb.CompactionResponse{}
	for {
		c, err := s.Guard.AdminOrTenant(ctx)
		if err == nil {
			err = s.Guard.Count(c.MayChangeTenant())
		}
		if err != nil {
			return KeyOutcome{Err: err}
		}
		revision, err := s.Router.Compact(ctx, s.Guard.Permit(&c, true), c.Space.ID(), call.Request.Revision)
		if err == nil {
			call.by = c
			call.Response.Header = s.headerAt(revision)
		}
		if !s.Guard.Again(ctx, &c, err) {
			return KeyOutcome{Err: err}
		}
	}
}
