package router

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
)

// evaluate evaluates a transaction or write on the view of a point. Explicit
// revisions of its ranges are judged by what the sequencer (S) said (etcd/T6), and by the GC
// thresholds of their keys. errAskAgain if the point itself has fallen below one.
func evaluate(p Point, v mvcc.View, req *mvcc.Request, env mvcc.Env) (*mvcc.Result, error) {
	env.Current, env.Compacted = p.Revision, p.Compacted
	return mvcc.Evaluate(forgetfulView{v}, req, env)
}

// ignoresValues reports whether a write replaces values without reading them, as most transactions do.
// These then need not cross the network.
func ignoresValues(req *mvcc.Request) bool {
	ignores := req.Txn != nil && !readsValues(req.Txn)
	if ignores && invariants.Enabled {
		verifyIgnoresValues(req.Txn)
	}
	return ignores
}

// eachOp calls f for the operations of a transaction, in both branches and in nested transactions.
func eachOp(t *pb.TxnRequest, f func(*pb.RequestOp)) {
	mvcc.AnyOp(t, func(op *pb.RequestOp) bool {
		f(op)
		return false
	})
}

// readsValues reports whether any branch of a transaction may look at a stored value.
func readsValues(t *pb.TxnRequest) bool {
	reads := func(op *pb.RequestOp) bool {
		switch r := op.GetRequest().(type) {
		case *pb.RequestOp_RequestPut:
			return r.RequestPut.GetPrevKv() || r.RequestPut.GetIgnoreValue()
		case *pb.RequestOp_RequestDeleteRange:
			return r.RequestDeleteRange.GetPrevKv()
		case *pb.RequestOp_RequestTxn:
			return readsValues(r.RequestTxn)
		}
		return true
	}
	return slices.ContainsFunc(t.GetCompare(), func(c *pb.Compare) bool { return c.GetTarget() == pb.Compare_VALUE }) ||
		slices.ContainsFunc(t.GetSuccess(), reads) || slices.ContainsFunc(t.GetFailure(), reads)
}

// forgetfulView fails with errAskAgain if a revision which S called readable was forgotten before
// it was read. The views of explicit revisions fail as they are.
type forgetfulView struct{ mvcc.View }

// Get reads a key.
func (v forgetfulView) Get(key []byte) (*mvccpb.KeyValue, error) {
	kv, err := v.View.Get(key)
	return kv, forgotten(err)
}

// Head implements mvcc.View.
func (v forgetfulView) Head(key []byte) (mvcc.Head, error) { return mvcc.HeadByGet(v, key) }

// Batch implements mvcc.View.
func (v forgetfulView) Batch() mvcc.BatchReader { return mvcc.OneByOne{View: v} }

// Scan reads a span.
func (v forgetfulView) Scan(start, end []byte, opt mvcc.ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	return forgotten(v.View.Scan(start, end, opt, fn))
}

// Count counts the keys of a span.
func (v forgetfulView) Count(start, end []byte) (int64, error) {
	n, err := v.View.Count(start, end)
	return n, forgotten(err)
}
