package discovery

import (
	"slices"
	"strings"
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
	return slices.ContainsFunc(known, func(m *placementpb.Node) bool { return advertises(other, m) }) || now.Sub(r.since) >= staleAddressGrace
}

// advertises reports whether a cluster has a member at a URL of a known one.
func advertises(other *placementpb.MemberDescription, known *placementpb.Node) bool {
	return slices.ContainsFunc(other.Members.Nodes, func(m *placementpb.Node) bool {
		return slices.ContainsFunc(m.PeerUrls, func(url string) bool { return slices.Contains(known.PeerUrls, url) })
	})
}

// splinterGrace is how long a proxy waits for the members that a second cluster has not replaced.
const splinterGrace = 15 * time.Minute

// mayBeSplinter reports whether another cluster has replaced only a minority of the known members. The
// others may be serving, out of this proxy's reach. failures has the error of each one's last call.
//
// A cluster with the same id is an accident. One with another id was restored or forced anew on
// purpose, so members that refuse connections count as gone too.
func (r *replacement) mayBeSplinter(known []*placementpb.Node, failures []error, other *placementpb.MemberDescription, sameID bool, now time.Time) bool {
	replaced, left := 0, 0
	for i, m := range known {
		switch {
		case sameID && other.Members.Get(m.NodeId).Started(), !sameID && advertises(other, m):
			replaced++
		case sameID || !isRefusal(failures[i]):
			left++
		}
	}
	return (sameID || replaced > 0) && left > len(known)/2 && now.Sub(r.since) < splinterGrace
}

// isRefusal reports whether nothing listens at an address or a Unix socket. gRPC keeps only the text of a dial's error.
func isRefusal(err error) bool {
	return err != nil && slices.ContainsFunc([]error{syscall.ECONNREFUSED, syscall.ENOENT}, func(cause error) bool {
		return strings.Contains(err.Error(), "connect: "+cause.Error())
	})
}
