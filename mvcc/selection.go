package mvcc

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/importmark"
)

// Selection says which rows of a scan its caller needs, for predicate pushdown. It is a hint: a view
// may omit the other rows, or only their values, or nothing. So the caller still tests each row. It
// may narrow the selection during the scan.
type Selection struct {
	// Range selects the rows that pass its revision filters. With a limit, it selects only the first
	// of those in its sort order, with ties in key order.
	Range *pb.RangeRequest
	// Compare selects the first row for which it does not hold or, if there is none, any one row.
	Compare *pb.Compare
	// Revisions is that of the request with the Range or the Compare.
	Revisions importmark.Revisions
	// Keys selects these keys, which ascend. The scan must ascend too.
	Keys [][]byte
	// Omitted is set when Range has caused a row to be omitted. It may be nil.
	Omitted *bool
}

func (s *Selection) query() query { return query{s.Range, s.Revisions} }

// hasKeys reports whether the selection, which may be nil, names its keys.
func (s *Selection) hasKeys() bool { return s != nil && s.Keys != nil }

// hasFilters reports whether the selection, which may be nil, has a revision filter.
func (s *Selection) hasFilters() bool { return s != nil && hasFilters(s.Range) }

// KeysIn returns the selected Keys in [start, end). An empty end is the end of the keyspace.
func (s *Selection) KeysIn(start, end []byte) [][]byte {
	from, _ := slices.BinarySearchFunc(s.Keys, start, bytes.Compare)
	keys := s.Keys[from:]
	if len(end) == 0 {
		return keys
	}
	to, _ := slices.BinarySearchFunc(keys, end, bytes.Compare)
	return keys[:to]
}

// perRow returns the part of the selection that judges each row by itself. Only that part may pass
// through an overlay, which could hide the very rows that its base has preferred to others.
func (s *Selection) perRow() *Selection {
	return &Selection{Range: filtersOf(s.Range), Revisions: s.Revisions, Keys: s.Keys, Omitted: s.Omitted}
}

// filtersOf returns a request with only the revision filters of r, or nil if it has none.
func filtersOf(r *pb.RangeRequest) *pb.RangeRequest {
	if !hasFilters(r) {
		return nil
	}
	return &pb.RangeRequest{
		MinModRevision: r.MinModRevision, MaxModRevision: r.MaxModRevision,
		MinCreateRevision: r.MinCreateRevision, MaxCreateRevision: r.MaxCreateRevision,
	}
}

// scanKeys answers a scan that names its keys with point reads.
func scanKeys(v View, start, end []byte, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	for _, key := range opt.Select.KeysIn(start, end) {
		kv, err := v.Get(key)
		if err != nil {
			return err
		}
		if kv == nil {
			continue
		}
		if opt.KeysOnly {
			kv.Value = nil
		}
		if err := opt.Budget.single(kv); err != nil {
			return err
		}
		if more, err := fn(kv); err != nil || !more {
			return err
		}
	}
	return nil
}

// Sieve applies the Range or Compare of a Selection to one chunk of a scan, on the node that has the data.
type Sieve struct {
	selection *Selection
	selected  []*mvccpb.KeyValue
	// best takes the place of selected if the selection has a limit.
	best topRows
	last *mvccpb.KeyValue
}

// NewSieve returns an empty sieve. If the selection has a limit, the scan must ascend.
func NewSieve(s *Selection) *Sieve {
	return &Sieve{selection: s, best: topRows{order: orderOf(s.query()).thenByKey()}}
}

// Add takes the next row of the scan, and reports whether a later one could be selected.
func (s *Sieve) Add(kv *mvccpb.KeyValue) (more bool) {
	s.last = kv
	switch r := s.selection.query(); {
	case s.selection.Compare != nil:
		holds, undecided := compareRow(kv, s.selection.Compare, r.revisions)
		return holds && !undecided
	case r.undecided(kv):
		return false // The reader gets the last row.
	case !passes(kv, r):
	case r.GetLimit() <= 0:
		s.selected = append(s.selected, kv)
	case int64(len(s.best.rows)) < r.Limit:
		s.best.add(kv)
	case s.best.admits(kv):
		s.best.replaceWorst(kv)
	}
	return true
}

// Len returns the number of selected rows.
func (s *Sieve) Len() int { return len(s.selected) + len(s.best.rows) }

// Rows ends the chunk and returns the selected rows in the order of the scan. They always include
// the last row, which tells the reader where to continue.
func (s *Sieve) Rows() []*mvccpb.KeyValue {
	slices.SortFunc(s.best.rows, byKey)
	rows := append(s.selected, s.best.rows...)
	if s.last != nil && (len(rows) == 0 || rows[len(rows)-1] != s.last) {
		rows = append(rows, s.last)
	}
	return rows
}
