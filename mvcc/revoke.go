package mvcc

import (
	"bytes"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// EvaluateRevoke returns the effects of the end of a lease: those of the keys that are
// attached to it are deleted in one revision, in the order given, which ascends
// (etcd/L3). All keys that are attached to the lease in the view are among them, and
// the caller keeps others from changing the view between the first and the last of each
// range. ErrTooLarge.
//
// More than spanKeys become deletions of spans, as far as no other key lives among
// them: then their cost does not grow with their number. 0: none does.
func EvaluateRevoke(v View, lease int64, keys [][]byte, spanKeys int64) ([]Effect, error) {
	r := revoking{evaluator: evaluator{base: v, result: &Result{}}, lease: lease}
	if n := int64(len(keys)); spanKeys > 0 && n > spanKeys {
		// Every read looks through the spans that are pending: they are few.
		r.minSpan = max(minRevokedSpan, len(keys)/maxRevokedSpans)
		size := 0
		for _, key := range keys {
			size += len(key)
		}
		r.minSpanBytes = max(minRevokedSpanBytes, size/maxLongKeySpans)
	}
	err := readHeads(v, keys, func(key []byte, h head) {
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
// spans a revoke may be.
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

// revoking evaluates the end of a lease.
type revoking struct {
	evaluator
	lease int64
	// keys are attached to the lease, heads what stands there.
	keys  [][]byte
	heads []head
	// Adjacent keys become a span from minSpan keys or minSpanBytes on; never if minSpan is 0.
	minSpan, minSpanBytes int
}

// deleteAll deletes the keys, as spans where enough of them have no other key among them.
func (r *revoking) deleteAll() error {
	for i := 0; i < len(r.keys); {
		j, enough := r.shortestSpan(i)
		if enough {
			end, err := r.adjacent(i)
			if err != nil {
				return err
			}
			if end >= j {
				span := Effect{Key: r.keys[i], End: r.after(end - 1), Sub: r.sub, Tombstone: true, Count: int64(end - i)}
				if err := r.add(span); err != nil {
					return err
				}
				i = end
				continue
			}
		}
		// Going on to j bounds the number of scans, however the keys are interleaved.
		for ; i < j; i++ {
			if err := r.evaluator.delete(r.keys[i], r.heads[i]); err != nil {
				return err
			}
		}
	}
	return nil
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

// adjacent returns the end of the keys from i that have no other live key among them.
func (r *revoking) adjacent(i int) (end int, err error) {
	limit := r.after(len(r.keys) - 1)
	if i == 0 { // usually all are, and a count shows that without reading them
		if live, err := r.base.Count(r.keys[0], limit); err != nil || live == int64(len(r.keys)) {
			return len(r.keys), err
		}
	}
	end = i
	err = r.base.Scan(r.keys[i], limit, ScanOptions{KeysOnly: true}, func(kv *mvccpb.KeyValue) (bool, error) {
		if !bytes.Equal(kv.Key, r.keys[end]) {
			return false, nil
		}
		end++
		return end < len(r.keys), nil
	})
	return end, err
}

// after returns the smallest key above the one at i.
func (r *revoking) after(i int) []byte { return append(bytes.Clone(r.keys[i]), 0) }
