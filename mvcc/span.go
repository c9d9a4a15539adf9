package mvcc

import (
	"bytes"
	"cmp"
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
	for _, own := range e.touchedIn(start, end) {
		if err := e.deleteUntouched(start, own.Key); err != nil {
			return err
		}
		next := own.End
		if !own.IsSpan() {
			if err := e.deleteIfLive(v, own.Key); err != nil {
				return err
			}
			next = append(bytes.Clone(own.Key), 0)
		}
		if start != nil && !emptyInterval(start, next) {
			start = next
		}
	}
	return e.deleteUntouched(start, end)
}

// touchedIn returns the request's effects on keys of [start, end), in key order, with one for each single key.
func (e *evaluator) touchedIn(start, end []byte) (touched []Effect) {
	for _, eff := range e.result.Effects {
		reaches := bytes.Compare(eff.Key, start) >= 0 || eff.IsSpan() && !emptyInterval(start, eff.End)
		if reaches && !emptyInterval(eff.Key, end) {
			touched = append(touched, eff)
		}
	}
	slices.SortFunc(touched, func(a, b Effect) int { return cmp.Or(bytes.Compare(a.Key, b.Key), cmp.Compare(a.Count, b.Count)) })
	return slices.CompactFunc(touched, func(a, b Effect) bool { return bytes.Equal(a.Key, b.Key) && !a.IsSpan() && !b.IsSpan() })
}

// deleteUntouched deletes [start, end), where the request has touched nothing. A nil bound is the end of the keyspace.
func (e *evaluator) deleteUntouched(start, end []byte) error {
	if start == nil || emptyInterval(start, end) {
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

// HasSpan says whether a span is deleted. Before such effects are applied, all that was
// applied to the range is committed.
func HasSpan(effs []Effect) bool {
	return slices.ContainsFunc(effs, func(e Effect) bool { return e.IsSpan() })
}

// MayHaveSpan is HasSpan for effects that are encoded.
func MayHaveSpan(encoded []byte) bool { return len(encoded) > 0 && encoded[0] == spanEffectsFormat }
