package mvcc

import (
	"cmp"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// DefaultMaxTxnOps is etcd's default of --max-txn-ops.
const DefaultMaxTxnOps = 128

// Limits of a request.
type Limits struct {
	// MaxTxnOps is the most compares, and the most operations in a branch, that
	// a transaction may have; a nested one may have that less what its parent
	// has (etcd/T1). Zero means DefaultMaxTxnOps.
	MaxTxnOps int
}

// CheckRequest tells whether a request is well formed, as far as that can be
// said without looking at any data: etcd/R1, etcd/R2, etcd/P1, etcd/P2, etcd/T1, etcd/T2, etcd/T3. It checks in
// etcd's order, so a request with several faults gets etcd's error.
func CheckRequest(r *Request, limits Limits) error {
	limits.MaxTxnOps = cmp.Or(limits.MaxTxnOps, DefaultMaxTxnOps)
	switch {
	case r.Put != nil:
		return checkPut(r.Put)
	case r.DeleteRange != nil:
		return checkDelete(r.DeleteRange)
	case r.Range != nil:
		return checkRange(r.Range)
	case r.Txn != nil:
		if err := checkTxn(r.Txn, limits.MaxTxnOps); err != nil {
			return err
		}
		for _, ops := range [2][]*pb.RequestOp{r.Txn.GetSuccess(), r.Txn.GetFailure()} {
			if len(ops) == 0 || len(ops) == 1 && ops[0].GetRequestTxn() == nil {
				continue // nothing can overlap
			}
			if hasDuplicate(ops) {
				return ErrDuplicateKey
			}
		}
		return nil
	}
	return errors.New("mvcc: request without content")
}

func checkRange(r *pb.RangeRequest) error {
	if len(r.GetKey()) == 0 {
		return ErrEmptyKey
	}
	if _, ok := pb.RangeRequest_SortOrder_name[int32(r.GetSortOrder())]; !ok {
		return ErrInvalidSortOption
	}
	if _, ok := pb.RangeRequest_SortTarget_name[int32(r.GetSortTarget())]; !ok {
		return ErrInvalidSortOption
	}
	return nil
}

func checkPut(r *pb.PutRequest) error {
	switch {
	case len(r.GetKey()) == 0:
		return ErrEmptyKey
	case r.GetIgnoreValue() && len(r.GetValue()) != 0:
		return ErrValueProvided
	case r.GetIgnoreLease() && r.GetLease() != 0:
		return ErrLeaseProvided
	}
	return nil
}

func checkDelete(r *pb.DeleteRangeRequest) error {
	if len(r.GetKey()) == 0 {
		return ErrEmptyKey
	}
	return nil
}

func checkTxn(r *pb.TxnRequest, maxOps int) error {
	ops := max(len(r.GetCompare()), len(r.GetSuccess()), len(r.GetFailure()))
	if ops > maxOps {
		return ErrTooManyOps
	}
	for _, c := range r.GetCompare() {
		if len(c.GetKey()) == 0 {
			return ErrEmptyKey
		}
	}
	for _, branch := range [2][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range branch {
			if err := checkOp(op, maxOps-ops); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkOp(op *pb.RequestOp, maxOps int) error {
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return checkRange(o.RequestRange)
	case *pb.RequestOp_RequestPut:
		return checkPut(o.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		return checkDelete(o.RequestDeleteRange)
	case *pb.RequestOp_RequestTxn:
		return checkTxn(o.RequestTxn, maxOps)
	}
	return ErrKeyNotFound
}
