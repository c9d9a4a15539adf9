package preflight

import (
	"fmt"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// SampleInterval is the time between two samples of the source's metrics.
const SampleInterval = time.Second

// checkClients says whether clients still use the source directly. Before a start they all do. It reports that
// there are none only if every member's metrics show that.
func (r *report) checkClients() {
	if r.Status == nil {
		return
	}
	if r.Source.Host != 0 {
		r.add(note, "unchecked", "cannot tell whether clients still use the tenant; a promotion rejects their requests", "")
		return
	}
	var total SourceMetrics
	var doubts []string
	seen := map[uint64]bool{}
	for _, e := range r.Source.Endpoints {
		if e.MetricsErr != nil {
			r.add(note, "unchecked", "cannot tell whether clients use the source: "+e.MetricsErr.Error(), "")
		}
		if m := e.Metrics; m != nil && !seen[e.MemberID] {
			seen[e.MemberID] = true
			total.Calls += m.Calls
			total.WatchStreams += m.WatchStreams
			total.Relays += m.Relays
			total.KeepAliveStreams += m.KeepAliveStreams
			total.MaybeKeepAliveStreams += m.MaybeKeepAliveStreams
		}
	}
	if members := max(r.Source.Members, 1); len(seen) < members {
		doubts = append(doubts, fmt.Sprintf("it has the metrics of %d of %d members", len(seen), members))
	}
	if total.MaybeKeepAliveStreams > 0 {
		doubts = append(doubts, fmt.Sprintf("%d keep-alive streams may be theirs, or forwarded renewals", total.MaybeKeepAliveStreams))
	}
	if total.WatchStreams > 0 && (r.Status.Load == nil || r.Cluster.Tenant) && r.Status.Phase != adminpb.FollowPhase_FOLLOW_PHASE_HALTED {
		total.WatchStreams-- // this cluster's own
		if r.Status.Error != "" || r.Status.Load != nil {
			doubts = append(doubts, "one watch stream may be theirs, or that of this follower, which is failing or loading")
		}
	}
	relays := r.Cluster.Tenant && r.Forward
	if relays && !r.Source.Hawser {
		total.WatchStreams = max(total.WatchStreams-total.Relays, 0)
	} else if relays && total.WatchStreams > 0 {
		r.add(note, "watch-streams", fmt.Sprintf("the source has %d other watch streams; each server that has relayed a watch accounts for one", total.WatchStreams), "")
		doubts = append(doubts, "those of its watch streams that are not this cluster's are theirs")
		total.WatchStreams = 0
	}
	effect := "a promotion rejects their writes, lets their leases and locks expire here, and leaves their reads and watches on outdated data"
	flag := risk.AllowDirectClients
	wait := fmt.Sprintf(" A promotion first waits for %v without such a call.", follow.QuietWindow)
	if r.Source.Hawser { // Its clients get errors, and no outdated answers.
		effect, flag, wait = "a promotion rejects their requests", "", ""
	}
	switch {
	case total.Calls+total.WatchStreams+total.KeepAliveStreams > 0:
		r.addRisk(flag, warning, "direct-clients", fmt.Sprintf("clients still use the source (watch streams: %d, keep-alive streams: %d, calls in %v: %d); %s",
			total.WatchStreams, total.KeepAliveStreams, r.Source.Watched, total.Calls, effect),
			"Move them to this cluster. Health checks over gRPC and the watches of other followers count too."+wait)
	case len(doubts) > 0:
		r.addRisk(flag, warning, "clients-unknown", fmt.Sprintf("the check cannot tell whether clients still use the source: %s; %s", strings.Join(doubts, ", and "), effect),
			"List all of the source's members in --source. Otherwise check their connections yourself, or block their client port for all but this cluster.")
	default:
		r.add(note, "no-direct-clients", fmt.Sprintf("the metrics of %d of the source's %d members show no other client's stream, and no call in %v",
			len(seen), max(r.Source.Members, len(seen)), r.Source.Watched), strings.TrimSpace(wait))
	}
}
