package router

import (
	"fmt"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// remoteLeases has the same number of keys of every lease in every range, all on another node. It
// counts how often a caller waits for that node.
type remoteLeases struct {
	Ranges
	Peers
	keys, trips int
	overlapping bool
}

func (*remoteLeases) Reader(uint64) uint64 { return 2 }

func (r *remoteLeases) Overlap(n int, read func(int) error) (err error) {
	r.trips++
	r.overlapping = true
	for i := 0; i < n && err == nil; i++ {
		err = read(i)
	}
	r.overlapping = false
	return err
}

func (r *remoteLeases) LeaseKeys(lease int64, p rangepb.Piece, limit int) (keys [][]byte, next []byte, err error) {
	if !r.overlapping {
		r.trips++
	}
	for i := range r.keys {
		switch key := fmt.Appendf(nil, "%03d/%d/%04d", p.RangeID, lease, i); {
		case string(key) < string(p.Start):
		case len(keys) == limit:
			return keys, key, nil
		default:
			keys = append(keys, key)
		}
	}
	return keys, nil, nil
}

func TestKeysOfLeasesAreFetchedTogether(t *testing.T) {
	for _, tc := range []struct{ leases, ranges, keys, trips int }{{128, 1, 1, 1}, {1, 100, 3, 1}, {3, 50, 2, 2}, {1, 2, 1000, 3}} {
		remote := &remoteLeases{keys: tc.keys}
		var leases []int64
		var pieces []rangepb.Piece
		for i := range tc.leases {
			leases = append(leases, int64(i+1))
		}
		for i := range tc.ranges {
			pieces = append(pieces, rangepb.Piece{RangeID: uint64(i + 1)})
		}
		ends, err := (&Router{cfg: Config{Ranges: remote, Peers: remote, SpanKeys: 4096}}).leaseEnds(leases, pieces)
		incomplete := slices.ContainsFunc(ends, func(e leaseEnd) bool {
			return len(e.keys) != tc.ranges*tc.keys || !slices.IsSortedFunc(e.keys, slices.Compare)
		})
		if err != nil || len(ends) != tc.leases || incomplete || remote.trips != tc.trips {
			t.Errorf("%+v: %d leases, incomplete: %v, in %d round trips: %v", tc, len(ends), incomplete, remote.trips, err)
		}
	}
}
