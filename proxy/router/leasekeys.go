package router

import (
	"slices"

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
	k.keys, k.piece.Start, k.done = append(k.keys, some...), next, len(next) == 0
	return err
}

// eachKeys calls f with the keys of each lease in each piece, ordered by lease and then by key.
// Lookups in remote ranges overlap, so that they do not cost a round trip each.
func (l Leasing) eachKeys(leases []int64, pieces []rangepb.Piece, f func(lease int64, keys [][]byte) error) error {
	cfg := &l.r.cfg
	remote := cfg.Peers != nil && slices.ContainsFunc(pieces, func(p rangepb.Piece) bool { return cfg.Peers.Reader(p.RangeID) != 0 })
	all := len(leases) * len(pieces)
	for from := 0; from < all; from += leaseLookupsAtOnce {
		lookups := make([]leaseLookup, min(leaseLookupsAtOnce, all-from))
		for i := range lookups {
			lookups[i] = leaseLookup{lease: leases[(from+i)/len(pieces)], piece: pieces[(from+i)%len(pieces)]}
		}
		if remote {
			if err := cfg.Peers.Overlap(len(lookups), func(i int) error { return lookups[i].fetch(cfg.Ranges, firstLeaseKeys) }); err != nil {
				return err
			}
		}
		for i := range lookups {
			k := &lookups[i]
			for !k.done {
				if err := k.fetch(cfg.Ranges, leaseKeysAtOnce); err != nil {
					return err
				}
			}
			if err := f(k.lease, k.keys); err != nil {
				return err
			}
		}
	}
	return nil
}

// keys returns the keys of the pieces that are attached to a lease.
func (l Leasing) keys(lease int64, pieces []rangepb.Piece) (keys [][]byte, err error) {
	err = l.eachKeys([]int64{lease}, pieces, func(_ int64, some [][]byte) error {
		keys = append(keys, some...)
		return nil
	})
	return keys, err
}
