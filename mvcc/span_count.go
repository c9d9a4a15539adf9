package mvcc

import (
	"bytes"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// The count of a span deletion comes from one node's derived state, so it decides nothing. It only
// reserves subs, which are etcd's if it is right. Each replica deletes the keys that it finds: unused
// subs stay empty, and surplus keys take theirs from an overflow area.
const (
	// overflowSubs is the first sub of the overflow area. Counts reserve only subs below it.
	overflowSubs = 1 << 30
	// fibonacciHash is 2^32 divided by the golden ratio. It spreads the deletions of a revision over
	// that area: two whose first subs differ by d start at least 2^29/d apart, and mostly much further.
	fibonacciHash = 0x9e3779b9
)

// nextSub returns the sub of the deletion's next tombstone.
func (p *pendingDeletion) nextSub() uint32 {
	if p.left == 0 && p.next < overflowSubs {
		return overflowSubs + p.sub*fibonacciHash/2
	}
	return p.next
}

// takeSub returns the sub of the next tombstone and advances. If the same revision puts the key again,
// the tombstone must stay below that put, so a surplus key shares the deletion's first sub. CutSpans
// prevents that case, so only an entry of release 0.5.0 or earlier can have it.
func (p *pendingDeletion) takeSub(putAgain bool) uint32 {
	sub := p.nextSub()
	p.next, p.left = sub+1, max(p.left-1, 0)
	if putAgain && sub >= overflowSubs {
		return p.sub
	}
	return sub
}

// miscount describes how the count of a finished deletion was wrong, or returns "".
func (p *pendingDeletion) miscount() string {
	switch {
	case p.left > 0:
		return fmt.Sprintf("the delete at revision %d found %d keys fewer than were counted", p.rev, p.left)
	case p.sub < overflowSubs && p.next > overflowSubs:
		return fmt.Sprintf("the delete at revision %d found more keys than were counted", p.rev)
	}
	return ""
}

// usableCount returns n if a deletion can reserve that many subs from sub on, and otherwise 0.
func usableCount(n int64, sub uint32) int64 {
	if n < 0 || n >= overflowSubs-int64(sub) {
		return 0
	}
	return n
}

// recountEmpty counts the keys of those adjacent span deletions whose Count is 0, from the versions.
// Such a deletion is left out, which is a decision. Neighbours share one scan.
func recountEmpty(v View, parts []Effect) error {
	var spans []Access
	for i, e := range parts {
		switch {
		case e.Count != 0:
		case i > 0 && parts[i-1].Count == 0:
			spans[len(spans)-1].End = e.End
		default:
			spans = append(spans, Access{Start: e.Key, End: e.End})
		}
	}
	i, opt := 0, ScanOptions{KeysOnly: true, Plain: true}
	count := func(kv *mvccpb.KeyValue) (bool, error) {
		for emptyInterval(kv.Key, parts[i].End) {
			i++
		}
		parts[i].Count++
		return true, nil
	}
	return v.Batch().ScanSpans(spans, opt, count)
}

// CutSpans cuts deletions of spans at the keys cuts, which ascend, and returns the effects in the
// same order, so that they can be given to the ranges that begin there. v is the view that they were
// evaluated on. If the parts of a span have another number of keys than it has, later subs shift.
func CutSpans(v View, effs []Effect, cuts [][]byte) ([]Effect, error) {
	if !HasSpan(effs) {
		return effs, nil
	}
	var out []Effect
	var shift uint32
	puts := slices.DeleteFunc(slices.Clone(effs), func(e Effect) bool { return e.Tombstone })
	for _, e := range effs {
		if e.Sub += shift; !e.IsSpan() {
			out = append(out, e)
			continue
		}
		parts, err := cutSpan(v, e, cuts)
		if err != nil {
			return nil, err
		}
		for i, part := range parts {
			// A tombstone must stay below a later put of its key, so such a part may have no surplus.
			if slices.ContainsFunc(puts, func(put Effect) bool { return inSpans([]Access{{Start: part.Key, End: part.End}}, put.Key) }) {
				parts[i].Count = 0
			}
		}
		if err := recountEmpty(v, parts); err != nil {
			return nil, err
		}
		sub := e.Sub
		for _, part := range parts {
			if part.Count > 0 {
				part.Sub, sub = sub, sub+uint32(part.Count)
				out = append(out, part)
			}
		}
		shift += sub - e.Sub - uint32(e.Count)
	}
	return out, nil
}

// cutSpan returns the parts of a span deletion, without subs. Their counts add up to its own.
func cutSpan(v View, e Effect, cuts [][]byte) (parts []Effect, err error) {
	i, found := slices.BinarySearchFunc(cuts, e.Key, bytes.Compare)
	if found {
		i++
	}
	start, left := e.Key, e.Count
	for ; i < len(cuts) && !emptyInterval(cuts[i], e.End); i++ {
		n, err := v.Count(start, cuts[i])
		if err != nil {
			return nil, err
		}
		if n < 0 || n > left {
			n = 0
		}
		parts = append(parts, Effect{Key: start, End: cuts[i], Tombstone: true, Count: n})
		start, left = cuts[i], left-n
	}
	return append(parts, Effect{Key: start, End: e.End, Tombstone: true, Count: left}), nil
}
