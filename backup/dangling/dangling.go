// Package dangling tells apart the two reasons why a copy of a cluster may lack the lease of a key.
//
// A lease has *ended* if it was revoked between the reading of the keys and that of the leases. A restore must let its keys expire.
// A lease is *dangling* if the cluster has its keys without it. Only data from etcd can have one, and as in etcd, those keys never expire.
package dangling

import (
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
)

// Census is the leases that a cluster had shortly before its keys were pinned. In the zero value, no lease dangles.
type Census struct {
	revision int64
	leases   []int64
}

// NewCensus takes a revision, and the IDs of the leases that were listed after the cluster had reached it. It keeps the slice.
func NewCensus(revision int64, leases []int64) Census {
	slices.Sort(leases)
	return Census{revision, leases}
}

// Dangles takes the newest version of a key that was pinned after the census. The key had its lease before the list was made,
// and has it afterwards. A revoke deletes the keys with the lease, so a lease that is not in the list did not end.
func (c Census) Dangles(newest *mvcc.Version) bool {
	if newest.Lease == 0 || newest.Revision > c.revision {
		return false
	}
	_, listed := slices.BinarySearch(c.leases, newest.Lease)
	return !listed
}

// Finder collects the dangling leases among pinned versions.
type Finder struct {
	census  Census
	lastKey []byte
	// Found has their IDs.
	Found map[int64]bool
}

// NewFinder returns a finder for versions that were pinned after a census.
func NewFinder(c Census) *Finder { return &Finder{census: c, Found: map[int64]bool{}} }

// Visit takes the versions of each key together, and the newest first.
func (f *Finder) Visit(v *mvcc.Version) {
	if string(v.Key) == string(f.lastKey) {
		return
	}
	f.lastKey = append(f.lastKey[:0], v.Key...)
	if f.census.Dangles(v) {
		f.Found[v.Lease] = true
	}
}
