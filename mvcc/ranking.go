package mvcc

import (
	"bytes"
	"cmp"
	"container/heap"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/importmark"
)

const (
	// etcd's order of ties can only be had by sorting all rows that pass the filters. That is done for
	// up to fullSortRows rows with up to fullSortBytes of keys and of values that are sorted by (D8).
	fullSortRows  = 10_000
	fullSortBytes = 2 << 20
	// The first eagerRows rows, or eagerBytes, are read with their values. So a sort of a few keys,
	// such as the waiters of a lock, needs only one read from another node.
	eagerRows  = 32
	eagerBytes = 16 << 10
)

// ranking answers a request with a limit and a sort by anything but the key. It is a top-k selection
// with late materialization: one scan without values, then point reads of the rows that have won.
type ranking struct {
	plan      *rangePlan
	view      View
	pacer     Pacer
	selection *Selection

	// best has all rows that pass the filters, in key order, until pruned is set. Then it is a heap.
	best      topRows
	pruned    bool
	sortBytes int
	// undecided are rows of the transaction itself, which are filtered when it has its revision.
	undecided []*mvccpb.KeyValue

	scanned int64
	omitted bool
}

// readRanked reads the plan's interval with a ranking.
func (p *rangePlan) readRanked(v View) (piece rangePiece, err error) {
	r := &ranking{plan: p, view: v, pacer: pacerOf(p.response), best: topRows{order: orderOf(p.req).thenByKey()}}
	r.selection = p.req.filters(&r.omitted)
	rest, err := r.scanFirst()
	if err != nil {
		return piece, err
	}
	if rest != nil {
		opt := ScanOptions{KeysOnly: !r.byValue(), Budget: p.budget, Pacer: r.pacer, Select: r.selection}
		if err := v.Scan(rest, p.End, opt, r.visit); err != nil {
			return piece, err
		}
	}
	piece, winners := r.finish()
	if rest != nil && !p.KeysOnly && !r.byValue() {
		if err := r.readValues(winners, rest); err != nil {
			return piece, err
		}
	}
	piece.Count = r.scanned
	if r.omitted {
		piece.Count, err = p.countAfterScan(v)
	}
	return piece, err
}

func (r *ranking) byValue() bool { return r.plan.req.SortTarget == pb.RangeRequest_VALUE }

// scanFirst visits the eager rows. It returns where the others begin, or nil if there are none.
func (r *ranking) scanFirst() (rest []byte, err error) {
	p := r.plan
	size := 0
	opt := ScanOptions{KeysOnly: p.KeysOnly, Limit: eagerRows, Budget: p.budget, Pacer: r.pacer}
	err = r.view.Scan(p.Start, p.End, opt, func(kv *mvccpb.KeyValue) (bool, error) {
		_, err := r.visit(kv)
		size += len(kv.Value)
		if r.scanned >= eagerRows || size >= eagerBytes {
			rest = append(bytes.Clone(kv.Key), 0)
		}
		return rest == nil, err
	})
	return rest, err
}

// visit takes the next row of a scan.
func (r *ranking) visit(kv *mvccpb.KeyValue) (more bool, err error) {
	p := r.plan
	r.scanned++
	if err := pace(r.pacer, kv); err != nil {
		return false, err
	}
	switch {
	case p.filtersLater(kv):
		r.undecided = append(r.undecided, kv)
	case !passes(kv, p.req), r.pruned && !r.best.admits(kv):
		return true, nil
	case r.pruned:
		p.credit.release(r.best.worst())
		r.best.replaceWorst(detach(kv, r.best.worst()))
	default:
		r.best.rows = append(r.best.rows, detach(kv, nil))
		r.sortBytes += len(kv.Key)
		if r.byValue() {
			r.sortBytes += len(kv.Value)
		}
		r.maybePrune()
	}
	return true, p.credit.hold(p.response, kv)
}

// maybePrune changes from all rows to the best ones, once they are too many for a full sort.
func (r *ranking) maybePrune() {
	req := r.plan.req
	rows := r.best.rows
	if int64(len(rows)) <= req.Limit || len(rows) <= fullSortRows && r.sortBytes <= fullSortBytes {
		return
	}
	slices.SortFunc(rows, r.best.order)
	r.best.rows = r.cut(rows)
	heap.Init(&r.best)
	r.pruned = true

	narrowed := cmp.Or(filtersOf(req.RangeRequest), &pb.RangeRequest{})
	narrowed.SortTarget = req.SortTarget
	narrowed.SortOrder = req.SortOrder
	narrowed.Limit = req.Limit
	r.selection.Range = narrowed
}

// cut drops the sorted rows beyond the limit.
func (r *ranking) cut(rows []*mvccpb.KeyValue) []*mvccpb.KeyValue {
	limit := r.plan.req.Limit
	if int64(len(rows)) <= limit {
		return rows
	}
	for _, kv := range rows[limit:] {
		r.plan.credit.release(kv)
	}
	return slices.Clone(rows[:limit])
}

// finish returns the piece, and those of its rows that may be in the response.
func (r *ranking) finish() (piece rangePiece, winners []*mvccpb.KeyValue) {
	req := r.plan.req
	rows := slices.Concat(r.best.rows, r.undecided)
	switch {
	case r.pruned:
		slices.SortFunc(rows, r.best.order)
		return rangePiece{Kvs: rows, sorted: true, more: true}, rows
	case len(r.undecided) == 0:
		sortRows(rows, req)
		winners = r.cut(rows)
		return rangePiece{Kvs: winners, sorted: true, more: len(winners) < len(rows)}, winners
	}
	// The order of ties depends on which undecided rows pass, so any row that ties with the last may win.
	order := orderOf(req)
	winners = r.best.rows
	slices.SortFunc(winners, order)
	if int64(len(winners)) > req.Limit {
		last := winners[req.Limit-1]
		winners = slices.DeleteFunc(winners, func(kv *mvccpb.KeyValue) bool { return order(kv, last) > 0 })
	}
	slices.SortFunc(rows, byKey)
	return rangePiece{Kvs: rows}, append(winners, r.undecided...)
}

// readValues gives the rows from a key on their values.
func (r *ranking) readValues(rows []*mvccpb.KeyValue, from []byte) error {
	p := r.plan
	rows = slices.DeleteFunc(slices.Clone(rows), func(kv *mvccpb.KeyValue) bool { return bytes.Compare(kv.Key, from) < 0 })
	if len(rows) == 0 {
		return nil
	}
	slices.SortFunc(rows, byKey)
	keys := make([][]byte, len(rows))
	for i, kv := range rows {
		keys[i] = kv.Key
	}
	opt := ScanOptions{Budget: p.budget, Pacer: r.pacer, Select: &Selection{Keys: keys}}
	return r.view.Scan(keys[0], p.End, opt, func(kv *mvccpb.KeyValue) (bool, error) {
		i, wanted := slices.BinarySearchFunc(rows, kv, byKey)
		if !wanted {
			return i < len(rows), nil
		}
		if err := pace(r.pacer, kv); err != nil {
			return false, err
		}
		p.credit.release(rows[i])
		rows[i].Value = kv.Value
		return i+1 < len(rows), p.credit.hold(p.response, rows[i])
	})
}

// detach copies a row out of the slab or message that it shares with others, which it would keep
// alive. It may overwrite spare, an earlier result that is no longer needed, or nil. The transaction's
// own rows stay as they are, because Result.Finish completes them in place.
func detach(kv, spare *mvccpb.KeyValue) *mvccpb.KeyValue {
	if kv.ModRevision == ownRevision {
		return kv
	}
	if spare == nil || spare.ModRevision == ownRevision {
		spare = &mvccpb.KeyValue{}
	}
	*spare = mvccpb.KeyValue{
		Key: overwrite(spare.Key, kv.Key), Value: overwrite(spare.Value, kv.Value),
		CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision, Version: kv.Version, Lease: kv.Lease,
	}
	importmark.SetSource(spare, importmark.SourceOf(kv))
	return spare
}

// overwrite returns a copy of src, in dst unless that is much larger.
func overwrite(dst, src []byte) []byte {
	if cap(dst) > 2*len(src) {
		dst = nil
	}
	return append(dst[:0], src...)
}

// credit is the memory of rows that a Holder has allowed and an evaluation has dropped. A Holder
// takes nothing back, so later rows use this first, and the Holder sees only the peak.
type credit int64

// rowOverheadBytes is about the size of a KeyValue without its key and value.
const rowOverheadBytes = 128

func rowMemory(kv *mvccpb.KeyValue) int { return len(kv.Key) + len(kv.Value) + rowOverheadBytes }

func (c *credit) release(kv *mvccpb.KeyValue) { *c += credit(rowMemory(kv)) }

func (c *credit) hold(h Holder, kv *mvccpb.KeyValue) error {
	if need := credit(rowMemory(kv)); *c >= need {
		*c -= need
		return nil
	}
	return hold(h, kv)
}
