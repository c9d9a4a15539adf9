package proxy

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/importmark"
	"github.com/hawser-kv/hawser/internal/leaseowner"
)

var errImportOver = status.Error(codes.FailedPrecondition, "hawser: the import has ended, or another command has taken it over")

func isImport(txn *pb.TxnRequest) bool {
	_, versions := importmark.Of(txn)
	return len(versions) > 0
}

// mayImport accepts a transaction with an import's mark only from root, and only for puts into the tenant that
// this attempt is loading (R18).
func (c *caller) mayImport(txn *pb.TxnRequest) error {
	if err := c.view.Admin(c.User); err != nil {
		return err
	}
	attempt, _ := importmark.Of(txn)
	for _, op := range slices.Concat(txn.Success, txn.Failure) {
		if open := leaseowner.TenantAt(tenantsOf(c.view), op.GetRequestPut().GetKey()).GetImport(); !open.GetLoading() || open.Attempt != attempt {
			return errImportOver
		}
	}
	return nil
}
