package guard

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file has the rules for a tenant that an import or a live move has closed (R18, R19). AuthView.Allows rejects its users.

// Move is a live move into a tenant.
type Move interface {
	// Covers reports whether a tenant is still what the clients of the move have known.
	Covers(*placementpb.Tenant) bool
}

// Closed reports whether an import or a move is filling the caller's tenant.
func (c *Caller) Closed() bool { return c.Space.Tenant().GetImport() != nil }

// UnlessMoving drops the error of a permission check that has failed only because a move has closed the tenant.
func (g *Guard) UnlessMoving(c *Caller, err error) error {
	refused, ok := errors.AsType[*placementpb.AuthError](err)
	conflict := ok && refused.Refusal == placementpb.AuthRefusal_AUTH_REFUSAL_TENANT_CONFLICT
	if conflict && c.Closed() && g.auth.Moving(c.Space.Tenant()) {
		return nil
	}
	return err
}

// Known is Authenticated for a call that reads nothing of a tenant, and so is served during a move.
func (g *Guard) Known(ctx context.Context) (Caller, error) {
	c, _ := g.Who(ctx) // Authenticated reports a bad token.
	if c.Closed() {
		return c, g.Count(g.UnlessMoving(&c, c.MayRead(c.Space.Tenant().Prefix, nil)))
	}
	return g.Authenticated(ctx)
}

// MayImport accepts the transaction of an import only from root, and only for the tenant that this attempt
// is loading (R18).
func (c *Caller) MayImport(req *mvcc.Request) error {
	if err := c.View.Admin(c.User); err != nil {
		return err
	}
	err := importmark.ErrImportOver
	if t := soleTenant(c.View.Tenants(), req.Txn.Success); t.GetImport().GetLoading() {
		err = tenancy.CutoverTarget(t).Check(req.Txn, req.Import)
	}
	if err != nil {
		return status.Errorf(codes.FailedPrecondition, "hawser: %v", err)
	}
	return nil
}

// soleTenant returns the tenant in which all puts and deletes begin, or nil.
func soleTenant(tenants *placementpb.TenantSet, ops []*pb.RequestOp) (sole *placementpb.Tenant) {
	for i, op := range ops {
		key := op.GetRequestDeleteRange().GetKey()
		if put := op.GetRequestPut(); put != nil {
			key = put.Key
		}
		t := tenancy.TenantAt(tenants, key)
		if i > 0 && t != sole {
			return nil
		}
		sole = t
	}
	return sole
}
