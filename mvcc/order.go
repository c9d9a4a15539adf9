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

// rowOrder is negative if a comes before b, and 0 for a tie.
type rowOrder func(a, b *mvccpb.KeyValue) int

func byKey(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) }

// orderOf returns the sort order of a request.
func orderOf(r query) rowOrder {
	ascending := byKey
	switch r.GetSortTarget() {
	case pb.RangeRequest_VERSION:
		ascending = func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.Version, b.Version) }
	case pb.RangeRequest_CREATE:
		ascending = func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) }
	case pb.RangeRequest_MOD:
		ascending = func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.ModRevision, b.ModRevision) }
		if r.revisions.Shown {
			ascending = func(a, b *mvccpb.KeyValue) int { return cmp.Compare(importmark.Shown(a), importmark.Shown(b)) }
		}
	case pb.RangeRequest_VALUE:
		ascending = func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Value, b.Value) }
	}
	if r.GetSortOrder() == pb.RangeRequest_DESCEND {
		return func(a, b *mvccpb.KeyValue) int { return ascending(b, a) }
	}
	return ascending
}

// thenByKey breaks the ties of an order.
func (o rowOrder) thenByKey() rowOrder {
	return func(a, b *mvccpb.KeyValue) int {
		if c := o(a, b); c != 0 {
			return c
		}
		return byKey(a, b)
	}
}

// sortRows sorts as etcd does, with the same algorithm on rows in the same
// order: so rows that compare equal end up in the same places, too (etcd/R9).
func sortRows(kvs []*mvccpb.KeyValue, r query) {
	if r.GetSortTarget() != pb.RangeRequest_KEY || r.GetSortOrder() == pb.RangeRequest_DESCEND {
		slices.SortFunc(kvs, orderOf(r))
	}
}

// topRows is a binary heap of the first rows in an order, with the worst of them at its root.
type topRows struct {
	rows  []*mvccpb.KeyValue
	order rowOrder
}

func (t *topRows) add(kv *mvccpb.KeyValue) { heap.Push(t, kv) }

func (t *topRows) worst() *mvccpb.KeyValue { return t.rows[0] }

// admits reports whether kv comes before the worst row.
func (t *topRows) admits(kv *mvccpb.KeyValue) bool { return t.order(kv, t.worst()) < 0 }

func (t *topRows) replaceWorst(kv *mvccpb.KeyValue) {
	t.rows[0] = kv
	heap.Fix(t, 0)
}

func (t *topRows) Len() int           { return len(t.rows) }
func (t *topRows) Less(i, j int) bool { return t.order(t.rows[i], t.rows[j]) > 0 }
func (t *topRows) Swap(i, j int)      { t.rows[i], t.rows[j] = t.rows[j], t.rows[i] }
func (t *topRows) Push(kv any)        { t.rows = append(t.rows, kv.(*mvccpb.KeyValue)) }

func (t *topRows) Pop() any {
	last := len(t.rows) - 1
	kv := t.rows[last]
	t.rows = slices.Delete(t.rows, last, last+1)
	return kv
}
