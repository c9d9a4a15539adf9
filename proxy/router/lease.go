package router

import (
	"context"
	"errors"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Lease is what there is to know of a lease. TTLs are in seconds.
type Lease struct {
	// Granted is the TTL that was granted, Remaining what is left of it.
	Granted, Remaining int64
	// Keys are attached to it, ascending, if they were asked for.
	Keys [][]byte
	// Tenant is the id of the tenant that it records, or 0 (R15).
	Tenant uint64
}

// GrantLease grants a lease (etcd/L1, etcd/L2). It counts against the limit of the user, unless that is empty, and
// records the tenant, unless that is 0 (R15). It returns the TTL that the lease has got, and the newest
// revision at the grant. ErrLeaseExists, ErrTooManyLeases, ErrForeignLease.
func (r *Router) GrantLease(ctx context.Context, user string, tenant uint64, id, ttl int64) (granted, revision int64, _ error) {
	a, err := askSequencer(ctx, r, true, func(done func(*placementpb.LeaseAnswer, error)) func() {
		return r.cfg.Sequencer.GrantLease(user, tenant, id, ttl, done)
	})
	if err != nil {
		return 0, 0, err
	}
	r.Saw(a.Revision)
	return a.Granted, a.Revision, nil
}

// KeepLeaseAlive renews a lease and returns its TTL (etcd/L4). It waits for the fate of
// one that is being revoked, beyond the request timeout while the sequencer answers: a timeout would
// end the stream, which carries other leases too. mvcc.ErrLeaseNotFound.
func (r *Router) KeepLeaseAlive(ctx context.Context, id int64) (int64, error) {
	for {
		var revoking atomic.Bool
		a, err := askSequencer(ctx, r, false, func(done func(*placementpb.LeaseAnswer, error)) func() {
			return r.cfg.Sequencer.KeepLeaseAlive(id, func(a *placementpb.LeaseAnswer, err error) {
				revoking.Store(a.GetReason() == placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED)
				done(a, err)
			})
		})
		if err == nil {
			return a.Granted, nil
		}
		if !errors.Is(err, ErrTimeout) || !revoking.Load() {
			return 0, err
		}
	}
}

// GetLease returns what there is to know of a lease (etcd/L6). mvcc.ErrLeaseNotFound.
func (r *Router) GetLease(ctx context.Context, permit uint64, id int64, keys bool) (Lease, error) {
	a, err := askSequencer(ctx, r, false, func(done func(*placementpb.LeaseAnswer, error)) func() {
		return r.cfg.Sequencer.QueryLease(id, done)
	})
	if err != nil {
		return Lease{}, err
	}
	got := Lease{Granted: a.Granted, Remaining: a.Remaining, Tenant: a.Tenant}
	if keys && len(a.Spans) > 0 {
		err = r.readAt(ctx, readPlan{spans: leaseAccesses(a.Spans), permit: permit, noView: true,
			eval: func(_ Point, _ mvcc.OpenView, pieces []rangepb.Piece) error {
				got.Keys = nil
				return r.eachLeaseKeys([]int64{id}, pieces, func(_ int64, some [][]byte) error {
					got.Keys = append(got.Keys, some...)
					return nil
				})
			}})
	}
	return got, err
}

// ListLeases returns the ids of all leases, with the tenants that they record (R15). Those that expire
// first come first (etcd/L7).
func (r *Router) ListLeases(ctx context.Context) (*placementpb.LeaseListed, error) {
	return askSequencer(ctx, r, false, r.cfg.Sequencer.ListLeases)
}

// NamedLeases returns the leases that the puts of a request name, in any branch.
func NamedLeases(req *mvcc.Request) (ids []int64) {
	if req.Put != nil && req.Put.Lease != 0 {
		return []int64{req.Put.Lease}
	}
	if req.Txn == nil {
		return nil
	}
	seen := map[int64]bool{0: true}
	eachOp(req.Txn, func(op *pb.RequestOp) {
		if id := op.GetRequestPut().GetLease(); !seen[id] {
			seen[id] = true
			ids = append(ids, id)
		}
	})
	return ids
}
