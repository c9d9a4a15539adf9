package membership

import (
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// ForcedAdvice is for a proxy that no member answers. It cannot tell members that are down from a
// cluster of one, which keeps its peer port closed.
const ForcedAdvice = "if the cluster was restored or forced anew with --force-new-cluster, restart the proxy, " +
	"and give a single member --accept-proxies"

// searchReport logs what a proxy without a sequencer finds, once per outage and finding.
type searchReport struct {
	log               *zap.Logger
	silence, replaced bool
}

// found takes a member of the proxy's cluster and one of another. Each is nil if none answered.
func (r *searchReport) found(own, other *placementpb.MemberDescription) {
	switch {
	case own == nil && other == nil && !r.silence:
		r.silence = true
		r.log.Warn("no member answers this proxy; " + ForcedAdvice)
	case own != nil && other != nil && !r.replaced:
		r.replaced = true
		r.log.Warn("another cluster answers at a member's address; if it was forced anew from this one, stop the old members and restart the proxy",
			zap.Stringer("cluster-id", placementpb.NodeID(own.ClusterId)), zap.Stringer("other-cluster-id", placementpb.NodeID(other.ClusterId)))
	}
}
