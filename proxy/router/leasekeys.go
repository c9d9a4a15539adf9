package router

import (
	"bytes"
	"cmp"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// leaseLookupsAtOnce bounds the pairs of a lease and a range whose first keys are fetched together,
	// and firstLeaseKeys the keys of each.
	leaseLookupsAtOnce = 128
	firstLeaseKeys     = 256
)

// leaseLookup is the search for the keys of one lease in one range.
type leaseLookup struct {
	lease int64
	// piece is what is left to search, unless done.
	piece rangepb.Piece
	done  bool
	keys  [][]byte
}

func (k *leaseLookup) fetch(ranges Ranges, limit int) error {
	some, next, err := ranges.LeaseKeys(k.lease, k.piece, limit)
	if invariants.Enabled && err == nil {
		k.verifyPage(some, next)
	}
	k.keys, k.piece.Start, k.done = append(k.keys, some...), next, len(next) == 0
	return err
}

// eachLeaseKeys calls f with the keys of each lease in the pieces, ordered by lease and then by key.
// Lookups in remote ranges overlap, so that they do not cost a round trip each.
func (r *Router) eachLeaseKeys(leases []int64, pieces []rangepb.Piece, f func(lease int64, keys [][]byte) error) error {
	remote := slices.ContainsFunc(pieces, func(p rangepb.Piece) bool { return r.cfg.Peers.Reader(p.RangeID) != 0 })
	if !remote {
		if found, ok := r.localLeaseKeys(leases, pieces); ok {
			for i, keys := range found {
				if err := f(leases[i], keys); err != nil {
					return err
				}
			}
			return nil
		}
	}
	var lookups []leaseLookup
	for i, lease := range leases {
		for j, piece := range pieces {
			lookups = append(lookups, leaseLookup{lease: lease, piece: piece})
			if last := i == len(leases)-1 && j == len(pieces)-1; !last && len(lookups) < leaseLookupsAtOnce {
				continue
			}
			if err := r.lookUp(lookups, remote, f); err != nil {
				return err
			}
			lookups = lookups[:0]
		}
	}
	return nil
}

// lookUp completes lookups in order, and calls f with each. With overlap, it first fetches the first keys of all together.
func (r *Router) lookUp(lookups []leaseLookup, overlap bool, f func(lease int64, keys [][]byte) error) error {
	if overlap {
		if err := r.cfg.Peers.Overlap(len(lookups), func(i int) error { return lookups[i].fetch(r.cfg.Ranges, firstLeaseKeys) }); err != nil {
			return err
		}
	}
	for _, k := range lookups {
		for !k.done {
			if err := k.fetch(r.cfg.Ranges, leaseKeysAtOnce); err != nil {
				return err
			}
		}
		if err := f(k.lease, k.keys); err != nil {
			return err
		}
	}
	return nil
}

// localLeaseKeys finds the keys of each lease in several pieces with one lookup. A lease whose range has
// split counts as used in every part, so lookups by range would mostly find nothing. ok is false for
// a large lease and after any error: those lookups then go on in pages, or blame the right range.
func (r *Router) localLeaseKeys(leases []int64, pieces []rangepb.Piece) (found [][][]byte, ok bool) {
	if len(pieces) < 2 {
		return nil, false
	}
	outside := func(key []byte) bool {
		after := sort.Search(len(pieces), func(i int) bool { return bytes.Compare(pieces[i].Start, key) > 0 })
		return !pieces[after-1].Span().Contains(key)
	}
	found = make([][][]byte, len(leases))
	err := r.cfg.ReadLatest(pieces, func(v *mvcc.Latest) error {
		size := 0
		for i, lease := range leases {
			keys, next, err := mvcc.LeaseKeys(v, lease, pieces[0].Start, pieces[len(pieces)-1].End, firstLeaseKeys)
			for _, key := range keys {
				size += len(key)
			}
			if err != nil || next != nil || size > maxTogetherBytes {
				return cmp.Or(err, ErrManyKeys)
			}
			if invariants.Enabled {
				verifyOneLookup(lease, pieces, keys, next, outside)
			}
			found[i] = slices.DeleteFunc(keys, outside)
		}
		return nil
	})
	return found, err == nil
}
