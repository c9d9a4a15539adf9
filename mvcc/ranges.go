package mvcc

import (
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// rangePlan is how a range request is answered: what is read, and how the answer is put together.
//
// As in etcd the limit is pushed down to the read, as limit + 1 rows, unless
// rows are filtered or sorted first (etcd/R8); a sort without an order is done after
// the limited read (etcd/R9).
type rangePlan struct {
	// Start, End is the interval; a nil End is the end of the keyspace.
	Start, End []byte
	// Revision asked for; 0 for the newest.
	Revision int64
	// Limit is the number of rows to read, 0 for all.
	Limit int64
	// KeysOnly: the rows are needed without values.
	KeysOnly bool
	// CountOnly: no rows are needed.
	CountOnly bool

	// rowsFilteredLater leaves the filters to rangePiece.filter.
	rowsFilteredLater bool
	budget            *Budget
	response          Holder
	credit            credit

	req query
}

// rangePiece is what was read of the interval.
type rangePiece struct {
	Kvs   []*mvccpb.KeyValue // in key order, filtered
	Count int64              // live keys, whatever limit and filters

	// sorted says that Kvs are in the order of the response instead, and more that rows beyond the
	// limit were dropped.
	sorted, more bool
	// omitted says that the view has left out rows that fail the filters.
	omitted bool
}

// IsPage reports whether a request asks for a limited number of keys in key order.
func IsPage(r *pb.RangeRequest) bool { return r.GetLimit() > 0 && ascendsByKey(r) }

// IsPlainList reports whether the rows of a request are consecutive keys of an interval, in key order.
func IsPlainList(r *pb.RangeRequest) bool {
	return len(r.GetRangeEnd()) > 0 && ascendsByKey(r) && !hasFilters(r)
}

func ascendsByKey(r *pb.RangeRequest) bool {
	return r.GetSortTarget() == pb.RangeRequest_KEY && r.GetSortOrder() != pb.RangeRequest_DESCEND
}

// planRange returns the plan of a checked request. That of one key has no Start and End, which a get does not need.
func planRange(r query) rangePlan {
	p := rangePlan{
		Revision:  max(r.GetRevision(), 0),
		KeysOnly:  r.GetKeysOnly() && r.GetSortTarget() != pb.RangeRequest_VALUE,
		CountOnly: r.GetCountOnly(),
		req:       r,
	}
	if len(r.GetRangeEnd()) > 0 {
		p.Start, p.End = interval(r.Key, r.RangeEnd)
	}
	if limit := r.GetLimit(); limit > 0 && isKeyOrder(r.GetSortTarget(), r.GetSortOrder()) && !hasFilters(r.RangeRequest) {
		p.Limit = min(limit, math.MaxInt64-1) + 1 // one more than asked for tells whether there is more
	}
	return p
}

func (p *rangePlan) count(v View) (int64, error) {
	if err := p.budget.count(); err != nil {
		return 0, err
	}
	return v.Count(p.Start, p.End)
}

// readAll reads the interval, or the one key.
func (p *rangePlan) readAll(v View) (piece rangePiece, err error) {
	if len(p.req.GetRangeEnd()) != 0 {
		scan := *p // A scan moves its plan to the heap
		piece, err = scan.readInterval(v)
		p.credit = scan.credit
		return piece, err
	}
	kv, err := v.Get(p.req.GetKey())
	if err != nil || kv == nil {
		return piece, err
	}
	piece.Count = 1
	if err := p.budget.single(kv); err != nil { // a count has read the value, too
		return piece, err
	}
	if !p.CountOnly && (p.rowsFilteredLater || passes(kv, p.req)) {
		if err := hold(p.response, kv); err != nil {
			return piece, err
		}
		piece.Kvs = []*mvccpb.KeyValue{kv}
	}
	return piece, nil
}

// filter drops the rows that do not pass the request's filters.
func (piece *rangePiece) filter(r query) {
	if hasFilters(r.RangeRequest) {
		piece.Kvs = slices.DeleteFunc(piece.Kvs, func(kv *mvccpb.KeyValue) bool { return !passes(kv, r) })
	}
}

// assemble sorts and limits the rows that were read. They may be changed (keys only), and are the answer's from now on.
func (p *rangePlan) assemble(resp *pb.RangeResponse, piece rangePiece) {
	kvs := piece.Kvs
	resp.Count, resp.More = piece.Count, piece.more
	if !piece.sorted {
		sortRows(kvs, p.req)
	}
	if limit := p.req.GetLimit(); limit > 0 && int64(len(kvs)) > limit {
		kvs = kvs[:limit:limit]
		resp.More = true
	}
	if p.req.GetKeysOnly() {
		for _, kv := range kvs {
			kv.Value = nil
		}
	}
	resp.Kvs = kvs
}

// EvaluateRange answers a checked range request from one view. The header
// carries the view's revision, if it has one. response bounds what is kept for the
// response; nil: no bounds.
func EvaluateRange(v View, req *Request, response Holder) (*pb.RangeResponse, error) {
	r := query{req.Range, req.Revisions}
	p := planRange(r)
	p.response = response
	at, err := r.viewIn(v)
	if err != nil {
		return nil, err
	}
	piece, err := p.readAll(at)
	if err != nil {
		return nil, err
	}
	both := new(struct {
		resp   pb.RangeResponse
		header pb.ResponseHeader
	})
	resp := &both.resp
	resp.Header = &both.header
	p.assemble(resp, piece)
	if rev := v.Revision(); rev != latestRevision {
		resp.Header.Revision = rev
	}
	return resp, nil
}

// isKeyOrder says whether rows come out as they are read. KEY without an order
// and any target without an order count as such when the limit is pushed down.
func isKeyOrder(target pb.RangeRequest_SortTarget, order pb.RangeRequest_SortOrder) bool {
	return order == pb.RangeRequest_NONE || target == pb.RangeRequest_KEY && order == pb.RangeRequest_ASCEND
}

func hasFilters(r *pb.RangeRequest) bool {
	return r.GetMinModRevision() != 0 || r.GetMaxModRevision() != 0 || r.GetMinCreateRevision() != 0 || r.GetMaxCreateRevision() != 0
}

// passes says whether a row passes the filters; their bounds are included, 0 is
// no bound (etcd/R8).
func passes(kv *mvccpb.KeyValue, r query) bool {
	mod := kv.ModRevision
	if r.GetMinModRevision() != 0 || r.GetMaxModRevision() != 0 {
		mod = r.revisions.Of(kv)
	}
	return revisionsPass(kv.CreateRevision, mod, r.RangeRequest)
}

func revisionsPass(create, mod int64, r *pb.RangeRequest) bool {
	within := func(rev, lo, hi int64) bool { return (lo == 0 || rev >= lo) && (hi == 0 || rev <= hi) }
	return within(mod, r.GetMinModRevision(), r.GetMaxModRevision()) &&
		within(create, r.GetMinCreateRevision(), r.GetMaxCreateRevision())
}
