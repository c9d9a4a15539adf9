package mvcc

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/crlib/crbytes"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// HalfKey reads at most so many keys, and bytes of live keys and values.
const halfRows, halfBytes = 16 << 10, 64 << 20

// HalfKey returns a key that halves [start, end) by size, with live keys on both sides, or nil if fewer than two keys
// live there. A nil end is the end of the keyspace. It reads a small span, and asks estimate about a larger one.
func (s *Store) HalfKey(start, end []byte, estimate func() ([]byte, error)) (key []byte, err error) {
	v, err := s.View(latestRevision)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	var sizes []int
	err = v.Scan(start, end, ScanOptions{Budget: &Budget{Rows: halfRows, Bytes: halfBytes}}, func(kv *mvccpb.KeyValue) (bool, error) {
		sizes = append(sizes, len(kv.Key)+len(kv.Value))
		return true, nil
	})
	if !errors.Is(err, ErrTooWide) {
		if err != nil || len(sizes) < 2 {
			return nil, err
		}
		return boundaryAfter(v, start, end, int64(leftHalf(sizes)))
	}
	live, err := v.Count(start, end)
	if err != nil || live < 2 {
		return nil, err
	}
	if key, err = estimate(); err != nil {
		return nil, err
	}
	if key != nil {
		if left, err := v.Count(start, key); err != nil || left > 0 && left < live {
			return key, err
		}
	}
	// Old versions have led to a place without live keys, so those are halved by their number.
	return boundaryAfter(v, start, end, live/2)
}

// leftHalf returns how many of two or more sizes come nearest to half of their sum. Neither side is empty.
func leftHalf(sizes []int) int {
	sum := 0
	for _, size := range sizes {
		sum += size
	}
	n, missing := 1, sum/2-sizes[0]
	for ; n < len(sizes)-1 && sizes[n] < 2*missing; n++ {
		missing -= sizes[n]
	}
	return n
}

// boundaryAfter returns the shortest boundary that has so many live keys of [start, end) on its left, and the next on its right.
func boundaryAfter(v View, start, end []byte, left int64) (key []byte, err error) {
	var previous []byte
	err = v.Scan(start, end, ScanOptions{KeysOnly: true}, func(kv *mvccpb.KeyValue) (more bool, _ error) {
		if left--; left < 0 {
			key = boundaryBetween(previous, kv.Key)
		}
		previous = kv.Key
		return left >= 0, nil
	})
	return key, err
}

// boundaryBetween returns the shortest key above left and not above right, which is above
// left: the beginning of right that is no beginning of left. Any shorter one that is
// not above right is not above left either.
func boundaryBetween(left, right []byte) []byte {
	return bytes.Clone(right[:crbytes.CommonPrefix(left, right)+1])
}
