package mvcc

import (
	"bytes"
	"slices"
	"sort"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// EvaluateRevokeWithin returns the effects of the end of a lease: those of the keys that are
// attached to it are deleted in one revision, in the order given, which ascends
// (etcd/L3). All keys that are attached to the lease in the view are among them. The
// caller keeps others from changing the view in the latched spans, which ascend, do not
// overlap and hold the keys. ErrTooLarge.
//
// More than spanKeys become deletions of spans, as far as no other key lives among
// them: then their cost does not grow with their number. 0: none does. Each deletion lies
// within one latched span, because a key may be put between two of them before the commit.
func EvaluateRevokeWithin(v View, lease int64, keys [][]byte, spanKeys int64, latched []Access) ([]Effect, error) {
	r := revoking{evaluator: evaluator{base: v, result: &Result{}}, latched: latched}
	if n := int64(len(keys)); spanKeys > 0 && n > spanKeys {
		// Every read looks through the spans that are pending: they are few.
		r.minSpan = max(min(minRevokedSpan, minPartKeys*int(spanKeys)), len(keys)/maxRevokedSpans)
		r.minSpanBytes = max(minRevokedSpanBytes, keyBytes(keys)/maxLongKeySpans)
	}
	err := v.Batch().Heads(keys, func(key []byte, h Head) {
		if h.version > 0 && h.lease == lease {
			r.keys = append(r.keys, key)
			r.heads = append(r.heads, h)
		}
	})
	if err != nil {
		return nil, err
	}
	if err := r.deleteAll(); err != nil {
		return nil, err
	}
	return r.result.Effects, nil
}

// minRevokedSpan is how many keys are worth a span, and maxRevokedSpans about how many
// spans a revoke may be. The very low spanKeys of a test lowers the former too.
const (
	minRevokedSpan  = 1024
	maxRevokedSpans = 64
)

// Fewer keys are worth a span if they add up to minRevokedSpanBytes: copying a huge Raft entry
// pauses every node. A revoke has at most maxLongKeySpans of these.
const (
	minRevokedSpanBytes = 256 << 10
	maxLongKeySpans     = 1024
)

// A run of adjacent keys is divided over the latched spans. A part of it is deleted as a span
// from minPartKeys keys or minPartBytes on.
const (
	minPartKeys  = 16
	minPartBytes = 16 << 10
)

// revoking evaluates the end of a lease.
type revoking struct {
	evaluator
	latched []Access
	// keys are attached to the lease, heads what stands there.
	keys  [][]byte
	heads []Head
	// Adjacent keys become a span from minSpan keys or minSpanBytes on; never if minSpan is 0.
	minSpan, minSpanBytes int
}

// deleteAll deletes the keys, as spans where enough of them have no other key among them.
func (r *revoking) deleteAll() (err error) {
	for i, end := 0, 0; i < len(r.keys) && err == nil; i = end {
		j, enough := r.shortestSpan(i)
		if enough {
			if end, err = r.adjacent(i); err != nil {
				return err
			}
		}
		if end >= j {
			err = r.deleteRun(i, end)
		} else { // Going on to j bounds the number of scans, however the keys are interleaved.
			end, err = j, r.deleteEach(i, j)
		}
	}
	return err
}

// deleteRun deletes the adjacent keys [i, end), with at most one span in each latched span.
func (r *revoking) deleteRun(i, end int) (err error) {
	for i < end && err == nil {
		j := min(r.latchEnd(i), end)
		if r.isSpanPart(i, j) {
			err = r.add(Effect{Key: r.keys[i], End: r.after(j - 1), Sub: r.sub, Tombstone: true, Count: int64(j - i)})
		} else {
			err = r.deleteEach(i, j)
		}
		i = j
	}
	return err
}

// deleteEach deletes the keys [i, j) one by one.
func (r *revoking) deleteEach(i, j int) error {
	for ; i < j; i++ {
		if err := r.evaluator.delete(r.keys[i], r.heads[i]); err != nil {
			return err
		}
	}
	return nil
}

// latchEnd returns the end of the keys that are in the same latched span as the one at i.
func (r *revoking) latchEnd(i int) int {
	at := sort.Search(len(r.latched), func(n int) bool { return bytes.Compare(r.latched[n].Start, r.keys[i]) > 0 }) - 1
	if at < 0 {
		return i + 1
	}
	if r.latched[at].End == nil {
		return len(r.keys)
	}
	end, _ := slices.BinarySearchFunc(r.keys, r.latched[at].End, bytes.Compare)
	return max(end, i+1)
}

// isSpanPart reports whether the keys [i, j) of a run are enough to be deleted as a span.
func (r *revoking) isSpanPart(i, j int) bool {
	return j-i >= minPartKeys || j-i > 1 && keyBytes(r.keys[i:j]) >= minPartBytes
}

func keyBytes(keys [][]byte) (size int) {
	for _, key := range keys {
		size += len(key)
	}
	return size
}

// shortestSpan returns the end of the fewest keys from i that are worth a span. If too few are
// left, it returns the end of all keys and false.
func (r *revoking) shortestSpan(i int) (end int, enough bool) {
	size := 0
	for j := i; r.minSpan > 0 && j < len(r.keys); j++ {
		if size += len(r.keys[j]); j+1-i >= r.minSpan || size >= r.minSpanBytes {
			return j + 1, true
		}
	}
	return len(r.keys), false
}

// adjacent returns the end of the run of keys from i. Another live key ends it only where a span
// would delete that key, so nothing outside the latched spans is read.
func (r *revoking) adjacent(i int) (end int, err error) {
	for i < len(r.keys) {
		j := r.latchEnd(i)
		if r.isSpanPart(i, j) {
			if end, err := r.adjacentInLatch(i, j); err != nil || end < j {
				return end, err
			}
		}
		i = j
	}
	return i, nil
}

// adjacentInLatch returns the end of the keys from i that have no other live key among them.
// Their latched span ends at j. It reads the keys, since a wrong count would delete those of others.
func (r *revoking) adjacentInLatch(i, j int) (end int, err error) {
	end = i
	err = r.base.Scan(r.keys[i], r.after(j-1), ScanOptions{KeysOnly: true, Plain: true}, func(kv *mvccpb.KeyValue) (bool, error) {
		if !bytes.Equal(kv.Key, r.keys[end]) {
			return false, nil
		}
		end++
		return end < j, nil
	})
	return end, err
}

// after returns the smallest key above the one at i.
func (r *revoking) after(i int) []byte { return append(bytes.Clone(r.keys[i]), 0) }
