package tenantapi

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
)

// Status replaces the sizes of a status with those of the caller's tenant.
func (g *Gates) Status(ctx context.Context, c *guard.Caller, resp *pb.StatusResponse) (err error) {
	t := c.Space.Tenant()
	if t == nil {
		return nil
	}
	leave, err := g.EnterCall(ctx, admission.Read)
	if err != nil {
		return err
	}
	defer leave(&err)
	usage, err := g.Inspector.Usage(ctx, &adminpb.UsageRequest{Prefix: t.Prefix})
	if err != nil {
		return err
	}
	resp.DbSize = max(usage.GetRoot().GetBytes(), 1) // etcdctl divides by it
	resp.DbSizeInUse = resp.DbSize
	policy := g.Policy.Current()
	if at := policy.QuotaOf(t.Prefix); at >= 0 && policy.Quotas[at].GetBytes() > 0 {
		resp.DbSizeQuota = policy.Quotas[at].GetBytes()
	}
	return nil
}

// errSnapshotBeforeGrant has another code than guard.ErrGrantAhead, because etcd's client retries a snapshot for ever on Unavailable.
var errSnapshotBeforeGrant = status.Error(codes.FailedPrecondition, status.Convert(guard.ErrGrantAhead).Message())

// ConfirmSnapshot asks the sequencer before a tenant's snapshot, because a server that is cut off may not know that the
// user has left. The file will be at that revision or a later one, which must not precede the user's grant (R16).
func (g *Gates) ConfirmSnapshot(ctx context.Context, call proxy.SnapshotCall, next proxy.SnapshotHandler) (none struct{}, _ error) {
	if !call.Caller.InTenant() {
		return next(ctx, call)
	}
	revision, err := g.Router.Confirm(ctx, call.Caller.View.Permit())
	if err != nil {
		return none, err
	}
	if revision < call.Caller.GrantedAt() {
		return none, errSnapshotBeforeGrant
	}
	return next(ctx, call)
}

// TakeSnapshotTurn lets a tenant have one snapshot at a time on a server: a file takes disk space until it is read, and
// each one that waits to be built delays everybody's. It sends nothing if the user has left by the time the file is
// built, because that may have later writes.
func (g *Gates) TakeSnapshotTurn(ctx context.Context, call proxy.SnapshotCall, next proxy.SnapshotHandler) (none struct{}, _ error) {
	if !call.Caller.InTenant() {
		return next(ctx, call)
	}
	end, err := g.snapshotTurns.take(ctx, call.Caller.Space.ID())
	if err != nil {
		return none, err
	}
	defer end()
	send := call.Send
	moved := sync.OnceValue(func() bool { return g.Guard.Moved(&call.Caller) })
	call.Send = func(r *pb.SnapshotResponse) error {
		if moved() {
			return guard.ErrLeftTenant
		}
		return send(r)
	}
	return next(ctx, call)
}
