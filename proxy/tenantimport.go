package proxy

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/wire"
)

// importsAhead reports whether an import names a revision that the cluster has not reached. A standby that
// was promoted by force may have a tenant's ceiling without its jump.
func importsAhead(imported *wire.Import, cluster interface{ LocalRevision() int64 }) bool {
	return imported != nil && slices.ContainsFunc(imported.Puts, func(n wire.ImportNumbers) bool {
		return max(n.CreateRevision, n.SourceRevision) > cluster.LocalRevision()
	})
}

// mayImport accepts the transaction of an import only from root, and only for the tenant that this attempt
// is loading (R18).
func (c *caller) mayImport(req *mvcc.Request) error {
	if err := c.view.Admin(c.User); err != nil {
		return err
	}
	err := wire.ErrImportOver
	if t := soleTenant(c.view.Tenants(), req.Txn.Success); t.GetImport().GetLoading() {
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
