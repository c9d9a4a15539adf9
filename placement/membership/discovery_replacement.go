package membership

import (
	"errors"
	"slices"
	"syscall"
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
	return slices.ContainsFunc(known, func(m *placementpb.Node) bool { return Advertises(other, m) }) || now.Sub(r.since) >= staleAddressGrace
}

// Advertises reports whether a cluster has a member at a URL of a known one.
func Advertises(other *placementpb.MemberDescription, known *placementpb.Node) bool {
	return slices.ContainsFunc(other.Members.Nodes, func(m *placementpb.Node) bool {
		return slices.ContainsFunc(m.PeerUrls, func(url string) bool { return slices.Contains(known.PeerUrls, url) })
	})
}

// splinterGrace is how long a proxy waits for the members that a second cluster has not replaced.
const splinterGrace = 15 * time.Minute

// mayBeSplinter reports whether another cluster has replaced only a minority of the known members. The
// others may be serving, out of this proxy's reach. answers begins with theirs.
//
// A cluster with the same id is an accident. One with another id was restored or forced anew on
// purpose, so members that refuse connections count as gone too.
func (r *replacement) mayBeSplinter(known []*placementpb.Node, answers []Answer, other *placementpb.MemberDescription, sameID bool, now time.Time) bool {
	replaced, left := 0, 0
	for i, m := range known {
		switch {
		case sameID && other.Members.Get(m.NodeId).Started(), !sameID && Advertises(other, m):
			replaced++
		case sameID || !isRefusal(answers[i].Err):
			left++
		}
	}
	return (sameID || replaced > 0) && left > len(known)/2 && now.Sub(r.since) < splinterGrace
}

// isRefusal reports whether nothing listens at an address or a Unix socket.
func isRefusal(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ENOENT)
}
