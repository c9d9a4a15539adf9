package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"maps"

	"github.com/hawser-kv/hawser/mvcc/spans"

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
			if _, err := checkOverlaps(ops); err != nil {
				return err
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

// written is what a branch writes, as far as the duplicate rule (etcd/T3) knows.
type written struct {
	puts map[string]struct{}
	// deletes are also in index, so that look-ups stay logarithmic however many a request has.
	deletes []Access
	index   *spans.Tree[struct{}]
}

// checkOverlaps applies the duplicate rule to a list of operations and the
// transactions nested in it. The order is etcd's and shows: what a nested
// transaction puts is held against the deletes of this level and of the nested
// ones before it, but not of those after it.
//
// As in etcd, a delete with range_end "\x00" (all from key on) counts as the
// interval [key, "\x00"), which is empty: nothing collides with it.
func checkOverlaps(ops []*pb.RequestOp) (written, error) {
	w := written{puts: make(map[string]struct{}, len(ops))}
	for _, op := range ops {
		if d := op.GetRequestDeleteRange(); d != nil {
			if start, end := interval(d.Key, d.RangeEnd); bytes.Compare(start, end) < 0 {
				w.delete(Access{Start: start, End: end})
			}
		}
	}
	for _, op := range ops {
		txn := op.GetRequestTxn()
		if txn == nil {
			continue
		}
		then, thenErr := checkOverlaps(txn.Success)
		otherwise, otherwiseErr := checkOverlaps(txn.Failure)
		if err := cmp.Or(thenErr, otherwiseErr); err != nil {
			return w, err
		}
		maps.Copy(then.puts, otherwise.puts) // Only one branch runs, so both may put the same key.
		// In any order: the answer is the same for every key.
		for k := range then.puts {
			if !w.put(k) {
				return w, ErrDuplicateKey
			}
		}
		w.delete(then.deletes...)
		w.delete(otherwise.deletes...)
	}
	for _, op := range ops {
		if p := op.GetRequestPut(); p != nil && !w.put(string(p.Key)) {
			return w, ErrDuplicateKey
		}
	}
	return w, nil
}

// put notes a put and says whether it is the first write of the key.
func (w *written) put(key string) bool {
	_, again := w.puts[key]
	if w.index != nil {
		w.index.Stab([]byte(key), func(struct{}) { again = true })
	}
	w.puts[key] = struct{}{}
	return !again
}

// delete notes the deletes of intervals that are not empty.
func (w *written) delete(intervals ...Access) {
	for _, a := range intervals {
		if w.index == nil {
			w.index = new(spans.Tree[struct{}])
		}
		w.deletes = append(w.deletes, a)
		w.index.Set(a.Start, a.End, 0, struct{}{})
	}
}
