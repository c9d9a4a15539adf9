package preflight

import (
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// SampleInterval is the time between the two samples of the source's metrics.
const SampleInterval = time.Second

// checkClients says whether clients still use the source directly. Before a start they all do.
func (r *report) checkClients() {
	if r.Status == nil {
		return
	}
	if r.Source.Host != 0 {
		r.add(note, "unchecked", "cannot tell whether clients still use the tenant; a promotion rejects their requests", "")
	}
	var total Metrics
	seen := map[uint64]bool{}
	for _, e := range r.Source.Endpoints {
		if e.MetricsErr != nil {
			r.add(note, "unchecked", "cannot tell whether clients use the source: "+e.MetricsErr.Error(), "")
		}
		if m := e.Metrics; m != nil && !seen[e.MemberID] {
			seen[e.MemberID] = true
			total.Calls += m.Calls
			total.WatchStreams += m.WatchStreams
			total.KeepAliveStreams += m.KeepAliveStreams
		}
	}
	if r.Status.Load == nil && r.Status.Phase != adminpb.FollowPhase_FOLLOW_PHASE_HALTED {
		total.WatchStreams = max(total.WatchStreams-1, 0) // this cluster's own
	}
	if r.Cluster.Tenant && r.Forward && total.WatchStreams > 0 {
		r.add(note, "watch-streams", fmt.Sprintf("the source has %d other watch streams; each server that has relayed a watch accounts for one", total.WatchStreams), "")
		if total.WatchStreams = 0; total == (Metrics{}) {
			return
		}
	}
	switch {
	case total != Metrics{}:
		effect := "a promotion rejects their writes, and leaves their reads and watches on outdated data"
		if r.Source.Hawser {
			effect = "a promotion rejects their requests"
		}
		r.add(warning, "direct-clients", fmt.Sprintf("clients still use the source (watch streams: %d, keep-alive streams: %d, calls in %v: %d); %s",
			total.WatchStreams, total.KeepAliveStreams, SampleInterval, total.Calls, effect),
			"Move them to this cluster. Health checks over gRPC and the watches of other followers count too.")
	case len(seen) > 0:
		r.add(note, "no-direct-clients", fmt.Sprintf("the metrics of %d of the source's %d members show no other client's stream, and no call in %v",
			len(seen), max(r.Source.Members, len(seen)), SampleInterval), "")
	}
}
