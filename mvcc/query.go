package mvcc

import (
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// query is a range, with the meaning of its mod revisions.
type query struct {
	*pb.RangeRequest
	revisions importmark.Revisions
}

// filters returns the selection of the rows that pass the revision filters. It sets omitted if a view leaves one out.
func (q query) filters(omitted *bool) *Selection {
	return &Selection{Range: filtersOf(q.RangeRequest), Revisions: q.revisions, Omitted: omitted}
}

// viewIn returns the view from which to read a range that is a request by itself.
func (q query) viewIn(v View) (_ View, err error) {
	switch rev := q.GetRevision(); {
	case rev <= 0:
	case rev > v.Revision():
		return nil, ErrFutureRev
	default:
		v, err = v.At(rev)
	}
	return guarded(v, q), err
}

// undecided reports whether the filters need a source revision that a row has lost.
func (q query) undecided(kv *mvccpb.KeyValue) bool {
	return q.revisions.FilterUndecided(q.RangeRequest, kv)
}

// isSelective reports whether a filter, or a limit after a sort, drops rows of the interval.
func (p *rangePlan) isSelective() bool {
	return !p.CountOnly && p.Limit == 0 && (p.req.GetLimit() > 0 || hasFilters(p.req.RangeRequest))
}

// readInterval reads the plan's interval from a view at its revision, in memory that follows the response.
func (p *rangePlan) readInterval(v View) (piece rangePiece, err error) {
	switch {
	case p.CountOnly:
		piece.Count, err = p.count(v)
	case p.isRanked():
		piece, err = p.readRanked(v)
	default:
		piece, err = p.readByKey(v)
	}
	if invariants.Enabled && err == nil && p.isSelective() {
		p.verifySelected(v, piece)
	}
	return piece, err
}

// isRanked reports whether a limit follows a sort by anything but the key.
func (p *rangePlan) isRanked() bool {
	return p.isSelective() && p.req.Limit > 0 && p.req.SortTarget != pb.RangeRequest_KEY
}

// readByKey reads the rows that pass the filters. It stops at the plan's limit. With only the request's, it
// scans in the requested order of keys and stops at the first row beyond that.
func (p *rangePlan) readByKey(v View) (piece rangePiece, err error) {
	pacer := pacerOf(p.response)
	opt := ScanOptions{KeysOnly: p.KeysOnly, Limit: p.Limit, Budget: p.budget, Pacer: pacer}
	left := int64(math.MaxInt64)
	if p.Limit == 0 && p.req.Limit > 0 {
		left = p.req.Limit
		opt.Limit = min(left, math.MaxInt64-1) + 1
		opt.Descending = p.req.SortOrder == pb.RangeRequest_DESCEND
		piece.sorted = true
	}
	filtered := hasFilters(p.req.RangeRequest)
	if filtered {
		opt.Select = p.req.filters(&piece.omitted)
	}
	err = v.Scan(p.Start, p.End, opt, func(kv *mvccpb.KeyValue) (bool, error) {
		piece.Count++
		if err := pace(pacer, kv); err != nil {
			return false, err
		}
		switch {
		case p.filtersLater(kv):
		case filtered && !passes(kv, p.req):
			return true, nil
		case left == 0:
			piece.more = true
			return false, nil
		default:
			left--
		}
		if dropped := piece.Count - 1 - int64(len(piece.Kvs)); dropped > 0 {
			kv = detach(kv, nil)
		}
		if err := hold(p.response, kv); err != nil {
			return false, err
		}
		piece.Kvs = append(piece.Kvs, kv)
		return piece.Count != p.Limit, nil
	})
	if err == nil && (piece.omitted || piece.more || p.Limit > 0 && piece.Count == p.Limit) {
		piece.Count, err = p.countAfterScan(v)
	}
	return piece, err
}

// filtersLater reports whether the filters need the revision that a row's transaction has yet to get.
func (p *rangePlan) filtersLater(kv *mvccpb.KeyValue) bool {
	return kv.ModRevision == ownRevision && hasFilters(p.req.RangeRequest)
}

// countAfterScan counts the interval of a scan that has not seen every row.
func (p *rangePlan) countAfterScan(v View) (int64, error) {
	if pacer := pacerOf(p.response); pacer != nil {
		pacer.Pause() // a count is quick, unless another node makes it
	}
	return p.count(v)
}

// pace tells a pacer, which may be nil, of a row.
func pace(pacer Pacer, kv *mvccpb.KeyValue) error {
	if pacer == nil {
		return nil
	}
	return pacer.Scanned(kv)
}

// maxVerifiedBytes bounds the rows that verifySelected and verifyCompare read.
const maxVerifiedBytes = 16 << 20

// verifySelected compares a piece with a filter and a sort of all rows. It leaves out the newest
// state, which may change between two reads.
func (p *rangePlan) verifySelected(v View, piece rangePiece) {
	if v.Revision() == latestRevision || p.rowsFilteredLater {
		return
	}
	var all []*mvccpb.KeyValue
	size := 0
	err := v.Scan(p.Start, p.End, ScanOptions{KeysOnly: p.KeysOnly}, func(kv *mvccpb.KeyValue) (bool, error) {
		if passes(kv, p.req) {
			all = append(all, kv)
		}
		size += rowMemory(kv)
		return size < maxVerifiedBytes, nil
	})
	if err != nil || size >= maxVerifiedBytes {
		return
	}
	kept := len(all)
	if piece.sorted {
		kept = int(min(int64(kept), p.req.Limit))
		sortRows(all, p.req)
	}
	same := func(a, b *mvccpb.KeyValue) bool { return equalKeyValues(a, b, p.KeysOnly) }
	large := len(all) > fullSortRows || size > fullSortBytes
	if large && piece.more && !slices.EqualFunc(piece.Kvs, all[:kept], same) {
		slices.SortFunc(all, orderOf(p.req).thenByKey())
	}
	if !slices.EqualFunc(piece.Kvs, all[:kept], same) || piece.more != (kept < len(all)) {
		invariants.Failf("selection {%v} at %d returns %d rows, more=%t; they are not the first %d of the %d that pass",
			p.req.RangeRequest, v.Revision(), len(piece.Kvs), piece.more, kept, len(all))
	}
}

// verifyCompare checks a compare that has held for the selected rows against all rows.
func verifyCompare(v View, c *pb.Compare, revisions importmark.Revisions) {
	if v.Revision() == latestRevision {
		return
	}
	size := 0
	start, end := interval(c.Key, c.RangeEnd)
	opt := ScanOptions{KeysOnly: c.Target != pb.Compare_VALUE, Plain: true}
	_ = v.Scan(start, end, opt, func(kv *mvccpb.KeyValue) (bool, error) { // an error only ends the check
		if holds, _ := compareRow(kv, c, revisions); !holds {
			invariants.Failf("selection of {%v} at %d has omitted %s", c, v.Revision(), formatKeyValue(kv))
		}
		size += rowMemory(kv)
		return size < maxVerifiedBytes, nil
	})
}
