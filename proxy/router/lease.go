package router

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Errors about leases.
var (
	// ErrLeaseExists: the id of the lease to grant is in use (etcd/L1).
	ErrLeaseExists = errors.New("router: lease exists already")
	// ErrTooManyLeases: the user has as many leases as the limit allows.
	ErrTooManyLeases = fmt.Errorf("%w: the user's limit on leases is reached", ErrTooManyRequests)
	// ErrForeignLease: the id of the lease to grant is not the user's to choose (R15).
	ErrForeignLease = errors.New("router: the lease id belongs to another tenant")
	// ErrNoLeases: this node serves no leases.
	ErrNoLeases = errors.New("router: no leases here")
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

// Leasing is the router's requests about client leases.
type Leasing struct{ r *Router }

// Leasing returns them.
func (r *Router) Leasing() Leasing { return Leasing{r} }

// Gated is Router.Gated.
func (l Leasing) Gated(ctx context.Context, isWrite bool, attempt func(context.Context) error) error {
	return l.r.Gated(ctx, isWrite, attempt)
}

// Grant grants a lease and returns the TTL that it has got (etcd/L1, etcd/L2).
// ErrLeaseExists.
func (l Leasing) Grant(ctx context.Context, id, ttl int64) (int64, error) {
	return l.GrantTo(ctx, "", id, ttl)
}

// GrantTo is Grant for a lease that counts against a user's limit. ErrTooManyLeases.
func (l Leasing) GrantTo(ctx context.Context, user string, id, ttl int64) (int64, error) {
	granted, _, err := l.GrantAt(ctx, user, id, ttl)
	return granted, err
}

// GrantAt is GrantTo that also returns the newest revision at the grant, or 0 if that is unknown.
func (l Leasing) GrantAt(ctx context.Context, user string, id, ttl int64) (granted, revision int64, _ error) {
	return l.GrantFor(ctx, user, 0, id, ttl)
}

// GrantFor is GrantAt for a lease that records a tenant, unless that is 0 (R15). ErrForeignLease.
func (l Leasing) GrantFor(ctx context.Context, user string, tenant uint64, id, ttl int64) (granted, revision int64, _ error) {
	a, err := l.ask(ctx, true, func(done func(*placementpb.LeaseAnswer, error)) func() {
		if leases := l.r.ext.userLeases; leases != nil && user != "" {
			return leases.GrantTenantLease(user, tenant, id, ttl, done)
		}
		return l.r.cfg.Leases.GrantLease(id, ttl, done)
	})
	if err != nil {
		return 0, 0, err
	}
	l.r.sawRevision(a.Revision)
	return a.Granted, a.Revision, nil
}

// KeepAlive renews a lease and returns its TTL (etcd/L4). It waits for the fate of
// one that is being revoked, beyond the request timeout while the sequencer answers: a timeout would
// end the stream, which carries other leases too. mvcc.ErrLeaseNotFound.
func (l Leasing) KeepAlive(ctx context.Context, id int64) (int64, error) {
	for {
		var revoking atomic.Bool
		a, err := l.ask(ctx, false, func(done func(*placementpb.LeaseAnswer, error)) func() {
			return l.r.cfg.Leases.KeepLeaseAlive(id, func(a *placementpb.LeaseAnswer, err error) {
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

// Get returns what there is to know of a lease (etcd/L6). mvcc.ErrLeaseNotFound.
func (l Leasing) Get(ctx context.Context, permit uint64, id int64, keys bool) (Lease, error) {
	a, err := l.ask(ctx, false, func(done func(*placementpb.LeaseAnswer, error)) func() {
		return l.r.cfg.Leases.QueryLease(id, done)
	})
	if err != nil {
		return Lease{}, err
	}
	got := Lease{Granted: a.Granted, Remaining: a.Remaining, Tenant: a.Tenant}
	if keys && len(a.Spans) > 0 {
		err = l.r.readAt(ctx, readPlan{spans: leaseAccesses(a.Spans), permit: permit, noView: true,
			eval: func(_ Point, _ mvcc.OpenView, pieces []rangepb.Piece) (err error) {
				got.Keys, err = l.keys(id, pieces)
				return err
			}})
	}
	return got, err
}

// List returns the ids of all leases: those that expire first come first (etcd/L7).
func (l Leasing) List(ctx context.Context) ([]int64, error) {
	listed, err := l.Listed(ctx)
	return listed.GetLeases(), err
}

// Listed is List with the tenants that the leases record (R15).
func (l Leasing) Listed(ctx context.Context) (*placementpb.LeaseListed, error) {
	if l.r.cfg.Leases == nil {
		return nil, ErrNoLeases
	}
	return waitForSequencer(ctx, l.r, false, func(done func(*placementpb.LeaseListed, error)) func() {
		o := &ask[*placementpb.LeaseListed]{r: l.r, done: done, idempotent: true,
			send: func(_ int, f func(*placementpb.LeaseListed, error)) func() { return l.r.cfg.Leases.ListLeases(f) }}
		o.start()
		return o.cancel
	})
}

// ask asks S about a lease and waits for its word.
func (l Leasing) ask(ctx context.Context, isWrite bool, send func(func(*placementpb.LeaseAnswer, error)) (withdraw func())) (*placementpb.LeaseAnswer, error) {
	if l.r.cfg.Leases == nil {
		return nil, ErrNoLeases
	}
	a, err := waitForSequencer(ctx, l.r, isWrite, func(done func(*placementpb.LeaseAnswer, error)) func() {
		o := &ask[*placementpb.LeaseAnswer]{r: l.r, done: done, idempotent: !isWrite,
			send: func(_ int, f func(*placementpb.LeaseAnswer, error)) func() { return send(f) }}
		o.start()
		return o.cancel
	})
	switch {
	case err != nil:
		return nil, err
	case !a.Refused:
		return a, nil
	case a.Reason == placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND:
		return nil, mvcc.ErrLeaseNotFound
	case a.Reason == placementpb.RefusalReason_REFUSAL_REASON_LEASE_EXISTS:
		return nil, ErrLeaseExists
	case a.Reason == placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE:
		return nil, ErrNoSpace
	case a.Reason == placementpb.RefusalReason_REFUSAL_REASON_TOO_MANY_LEASES:
		return nil, ErrTooManyLeases
	case a.Reason == placementpb.RefusalReason_REFUSAL_REASON_FOREIGN_LEASE:
		return nil, ErrForeignLease
	}
	return nil, fmt.Errorf("router: request about a lease refused: %s", a.Reason)
}

// NamedLeases returns the leases that the puts of a request name, in any branch.
func NamedLeases(req *mvcc.Request) []int64 { return namedLeases(req) }

// namedLeases returns the leases that the puts of a request name, in any branch.
func namedLeases(req *mvcc.Request) (ids []int64) {
	if req.Put != nil && req.Put.Lease != 0 {
		return []int64{req.Put.Lease}
	}
	if req.Txn != nil {
		seen := map[int64]bool{}
		txnLeases(req.Txn, func(id int64) {
			if !seen[id] {
				seen[id] = true
				ids = append(ids, id)
			}
		})
	}
	return ids
}

func txnLeases(t *pb.TxnRequest, f func(id int64)) {
	for _, ops := range [2][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			switch u := op.GetRequest().(type) {
			case *pb.RequestOp_RequestPut:
				if id := u.RequestPut.GetLease(); id != 0 {
					f(id)
				}
			case *pb.RequestOp_RequestTxn:
				txnLeases(u.RequestTxn, f)
			}
		}
	}
}
