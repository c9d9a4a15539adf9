package mvcc

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// isWide says whether a delete of an interval becomes the deletion of a span.
func (e *evaluator) isWide(v View, d *pb.DeleteRangeRequest, start, end []byte) (bool, error) {
	if e.env.SpanKeys == 0 || len(d.GetRangeEnd()) == 0 || emptyInterval(start, end) {
		return false, nil
	}
	n, err := v.Count(start, end)
	return err == nil && e.deleted+n > e.env.SpanKeys, err
}

// deleteSpan deletes all keys of [start, end) on v, the state so far. What the
// request has touched before is deleted key by key, so that a span never holds
// what is of its own revision and came before it: the deletion of a span ends
// everything older than its revision, and nothing else.
func (e *evaluator) deleteSpan(v View, d *pb.DeleteRangeRequest, start, end []byte, resp *pb.DeleteRangeResponse) error {
	if d.GetPrevKv() {
		err := v.Scan(start, end, ScanOptions{Budget: e.env.Budget, Plain: true}, func(kv *mvccpb.KeyValue) (_ bool, err error) {
			resp.PrevKvs, err = e.env.keep(resp.PrevKvs, deletePrevKvsField, kv)
			return err == nil, err
		})
		if err != nil {
			return err
		}
	}
	var own [][]byte
	var spans []Effect
	for _, eff := range e.result.Effects {
		switch {
		case eff.IsSpan():
			spans = append(spans, eff)
		case bytes.Compare(eff.Key, start) >= 0 && (end == nil || bytes.Compare(eff.Key, end) < 0):
			own = append(own, eff.Key)
		}
	}
	slices.SortFunc(own, bytes.Compare)
	own = slices.CompactFunc(own, bytes.Equal)
	slices.SortFunc(spans, func(a, b Effect) int { return bytes.Compare(a.Key, b.Key) })
	for _, key := range own {
		if err := e.deleteGaps(start, key, spans); err != nil {
			return err
		}
		if err := e.deleteIfLive(v, key); err != nil {
			return err
		}
		start = append(bytes.Clone(key), 0)
	}
	return e.deleteGaps(start, end, spans)
}

// deleteGaps deletes what of [start, end) is in none of the spans, which are in key
// order and apart. The request has touched nothing there.
func (e *evaluator) deleteGaps(start, end []byte, spans []Effect) error {
	gap := func(start, end []byte) error {
		if emptyInterval(start, end) {
			return nil
		}
		n, err := e.base.Count(start, end)
		if err != nil {
			return err
		}
		one := []Effect{{Key: bytes.Clone(start), End: bytes.Clone(end), Sub: e.sub, Tombstone: true, Count: usableCount(n, e.sub)}}
		if err := recountEmpty(e.base, one); err != nil || one[0].Count == 0 {
			return err
		}
		return e.add(one[0])
	}
	for i := range spans {
		s := &spans[i]
		if s.End != nil && bytes.Compare(s.End, start) <= 0 {
			continue
		}
		if end != nil && bytes.Compare(s.Key, end) >= 0 {
			break
		}
		if err := gap(start, s.Key); err != nil {
			return err
		}
		if s.End == nil {
			return nil
		}
		if bytes.Compare(s.End, start) > 0 {
			start = s.End
		}
	}
	return gap(start, end)
}

// HasSpan says whether a span is deleted. Before such effects are applied, all that was
// applied to the range is committed.
func HasSpan(effs []Effect) bool {
	return slices.ContainsFunc(effs, func(e Effect) bool { return e.IsSpan() })
}

// MayHaveSpan is HasSpan for effects that are encoded.
func MayHaveSpan(encoded []byte) bool { return len(encoded) > 0 && encoded[0] == spanEffectsFormat }
