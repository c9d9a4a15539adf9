package bulk

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/compat"
)

// drawWideBlock returns a block at or above the threshold of span deletions. It may split a range in it.
func (r *run) drawWideBlock() block {
	b := r.drawBlock(spanDeletionKeys + oneOf(r.rng, between(r.rng, -1, 1), r.rng.IntN(runKeys), r.rng.IntN(1+r.mix.Keys/10)))
	r.focus = place{b.table, oneOf(r.rng, b.lo, b.hi, between(r.rng, b.lo, b.hi))}
	if r.chance(20) {
		r.splitAt(b.table.key(between(r.rng, b.lo, b.hi)))
	}
	return b
}

func (r *run) drawDelete(s span) *pb.DeleteRangeRequest {
	return &pb.DeleteRangeRequest{Key: s.key, RangeEnd: s.end, PrevKv: r.chance(30)}
}

func (r *run) deleteSpan(s span) {
	request := r.drawDelete(s)
	r.note("delete %v, prev_kv=%t", s, request.PrevKv)
	deleted := r.write(compat.DeleteRange, request).(*pb.DeleteRangeResponse).Deleted
	r.stats.WidestDelete = max(r.stats.WidestDelete, int(deleted))
}

// deleteWide deletes a block, and may write into it while the deletion is pending.
func (r *run) deleteWide() {
	r.deleteSpan(r.drawWideBlock().span())
	if r.chance(40) {
		r.fill(r.drawFill(between(r.rng, 1, 200)))
	}
}

// deleteTables deletes the largest table, and maybe all before or after it.
func (r *run) deleteTables() {
	t := slices.MaxFunc(r.tables, func(a, b *table) int { return (a.hi - a.lo) - (b.hi - b.lo) })
	r.focus = place{t, between(r.rng, t.lo, t.hi)}
	s := t.span()
	r.deleteSpan(oneOf(r.rng, s, span{s.key, allKeys.end}, span{allKeys.key, s.end}, allKeys))
}

// deleteInTxn mixes overlapping deletes with reads, and with puts at their edges.
func (r *run) deleteInTxn() {
	b := r.drawWideBlock()
	lo := between(r.rng, b.lo, b.hi-1)
	inner := block{b.table, lo, min(b.hi, lo+r.drawWidth())}
	ops := []*pb.RequestOp{
		deleteOp(r.drawDelete(b.span())), deleteOp(r.drawDelete(inner.span())),
		putOp(&pb.PutRequest{Key: b.table.key(b.lo - 1), Value: r.smallValue()}),
		putOp(&pb.PutRequest{Key: b.table.key(b.hi), Value: r.largeValue()}),
		r.drawRangeOp(), r.drawRangeOp(), txnOp(r.drawReadTxn()),
	}
	reordered := slices.Clone(ops)
	shuffle(r.rng, reordered)
	r.note("delete %v and %v in a transaction", b.span(), inner.span())
	r.write(compat.Txn, &pb.TxnRequest{Compare: r.drawCompares(), Success: reordered, Failure: ops})
}

// thinOut leaves single live keys between dead ones.
func (r *run) thinOut() {
	b, gap := r.drawBlock(between(r.rng, runKeys/2, 3*runKeys)), oneOf(r.rng, 2, 10, 70, 300)
	r.note("keep one key in %d of %v", gap, b.span())
	var ops []*pb.RequestOp
	for n := b.lo; n < b.hi; n += gap {
		s := block{b.table, n + 1, n + gap}.span()
		if gap == 2 {
			s.end = nil
		}
		ops = append(ops, deleteOp(r.drawDelete(s)))
	}
	r.focus = place{b.table, between(r.rng, b.lo, b.hi)}
	for batch := range slices.Chunk(ops, 100) {
		r.write(compat.Txn, &pb.TxnRequest{Success: batch})
		r.readOnce()
	}
}
