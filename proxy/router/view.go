package router

import (
	"errors"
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
	noting := &notingView{View: v}
	res, err := mvcc.Evaluate(noting, req, env)
	if noting.forgotten {
		return nil, errAskAgain
	}
	return res, err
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

// notingView notes that a revision which S called readable was forgotten before
// it was read.
type notingView struct {
	mvcc.View
	forgotten bool
}

// Get reads a key.
func (n *notingView) Get(key []byte) (*mvccpb.KeyValue, error) {
	kv, err := n.View.Get(key)
	n.note(err)
	return kv, err
}

// Head implements mvcc.View.
func (n *notingView) Head(key []byte) (mvcc.Head, error) { return mvcc.HeadByGet(n, key) }

// Batch implements mvcc.View.
func (n *notingView) Batch() mvcc.BatchReader { return mvcc.OneByOne{View: n} }

// Scan reads a span.
func (n *notingView) Scan(start, end []byte, opt mvcc.ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	err := n.View.Scan(start, end, opt, fn)
	n.note(err)
	return err
}

// Count counts the keys of a span.
func (n *notingView) Count(start, end []byte) (int64, error) {
	c, err := n.View.Count(start, end)
	n.note(err)
	return c, err
}

func (n *notingView) note(err error) {
	if errors.Is(err, mvcc.ErrCompacted) {
		n.forgotten = true
	}
}
