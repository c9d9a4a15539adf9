package discovery

import (
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// staleAddressGrace is how long stale DNS names may lead a proxy to an unrelated cluster.
const staleAddressGrace = 2 * time.Minute

// replacement decides whether another cluster has replaced that of a standalone proxy, or has only
// inherited one of its addresses. A proxy that exited in the second case could join the wrong
// cluster at its restart.
type replacement struct{ since time.Time }

// confirmed takes the result of a search: the other cluster that answered while no known member
// did, or nil. A cluster that advertises a known member's URL is a replacement at once.
func (r *replacement) confirmed(known []*placementpb.Node, other *placementpb.MemberDescription, now time.Time) bool {
	if other == nil {
		r.since = time.Time{}
		return false
	}
	if r.since.IsZero() {
		r.since = now
	}
	for _, m := range other.Members.Nodes {
		for _, url := range m.PeerUrls {
			if slices.ContainsFunc(known, func(k *placementpb.Node) bool { return slices.Contains(k.PeerUrls, url) }) {
				return true
			}
		}
	}
	return now.Sub(r.since) >= staleAddressGrace
}

// splinterGrace is how long a proxy waits for the members that a second cluster has not replaced.
const splinterGrace = 15 * time.Minute

// mayBeSplinter reports whether a cluster that was bootstrapped again has started only a minority of
// the known members. The others may be serving, out of this proxy's reach.
func (r *replacement) mayBeSplinter(known []*placementpb.Node, other *placementpb.MemberDescription, now time.Time) bool {
	left := slices.DeleteFunc(slices.Clone(known), func(m *placementpb.Node) bool { return other.Members.Get(m.NodeId).Started() })
	return len(left) > len(known)/2 && now.Sub(r.since) < splinterGrace
}
