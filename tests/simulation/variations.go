package simulation

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/support/history"
)

// vary may give a request the options that few clients use: sorts, filters, any kind of compare, and any order
// of a transaction's operations.
func (c *simClient) vary(op *history.Op) {
	rng := c.w.rng
	if rng.IntN(100) >= c.w.opt.mix.variedPercent {
		return
	}
	c.varyRange(op.Range)
	txn := op.Txn
	if txn == nil {
		return
	}
	for _, part := range txn.Success {
		c.varyRange(part.GetRequestRange())
	}
	rng.Shuffle(len(txn.Success), func(i, j int) { txn.Success[i], txn.Success[j] = txn.Success[j], txn.Success[i] })
	if len(txn.Compare) > 0 {
		txn.Compare[0] = c.anyCompare()
	}
}

// varyRange sorts or filters a read of a span. r may be nil.
func (c *simClient) varyRange(r *pb.RangeRequest) {
	rng := c.w.rng
	if len(r.GetRangeEnd()) == 0 {
		return
	}
	r.SortOrder = pb.RangeRequest_SortOrder(rng.IntN(len(pb.RangeRequest_SortOrder_name)))
	if !r.KeysOnly && rng.IntN(3) == 0 {
		r.SortTarget = pb.RangeRequest_VALUE
	}
	for _, bound := range []*int64{&r.MinModRevision, &r.MaxModRevision, &r.MinCreateRevision, &r.MaxCreateRevision} {
		if rng.IntN(4) == 0 {
			*bound = c.recentRevision()
		}
	}
}

// anyCompare draws a compare of a key or a span.
func (c *simClient) anyCompare() *pb.Compare {
	rng := c.w.rng
	compare := &pb.Compare{
		Key:    c.key(),
		Result: pb.Compare_CompareResult(rng.IntN(len(pb.Compare_CompareResult_name))),
		Target: pb.Compare_CompareTarget(rng.IntN(len(pb.Compare_CompareTarget_name))),
	}
	if rng.IntN(2) == 0 {
		compare.Key, compare.RangeEnd = c.span()
	}
	switch compare.Target {
	case pb.Compare_VERSION:
		compare.TargetUnion = &pb.Compare_Version{Version: rng.Int64N(4)}
	case pb.Compare_CREATE:
		compare.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: c.recentRevision()}
	case pb.Compare_MOD:
		compare.TargetUnion = &pb.Compare_ModRevision{ModRevision: c.recentRevision()}
	case pb.Compare_VALUE:
		compare.TargetUnion = &pb.Compare_Value{Value: c.value()}
	case pb.Compare_LEASE:
		compare.TargetUnion = &pb.Compare_Lease{}
	}
	return compare
}

// recentRevision draws one of the last revisions that the truth has got.
func (c *simClient) recentRevision() int64 { return max(1, c.lastRevision()-c.w.rng.Int64N(20)) }
