package mvcc

import (
	"errors"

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
	var all sizes
	err = v.Scan(start, end, ScanOptions{Budget: &Budget{Rows: halfRows, Bytes: halfBytes}}, func(kv *mvccpb.KeyValue) (bool, error) {
		all.add(kv.Key, len(kv.Key)+len(kv.Value))
		return true, nil
	})
	if !errors.Is(err, ErrTooWide) {
		return all.half(), err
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
	var previous []byte
	left := live / 2
	err = v.Scan(start, end, ScanOptions{KeysOnly: true}, func(kv *mvccpb.KeyValue) (more bool, _ error) {
		if left--; left < 0 {
			key = boundaryBetween(previous, kv.Key)
		}
		previous = kv.Key
		return left >= 0, nil
	})
	return key, err
}
