package simulation

import (
	"testing"
	"time"
)

// Two of five replicas are cut off from the others, but still answer a proxy. Its feed must not try them in turn.
func TestFeedMovesToAReplicaThatHasTheRevision(t *testing.T) {
	for first := 1; first < 4; first++ {
		m := newMeter(t, layout{nodes: 5, replicas: 5, leaders: []int{0}, client: viaProxy})
		w := m.w
		watcher := m.node.watchKeys(t, "a", "", 0)
		deliver := func() {
			rev := w.succeeds(t, w.nodes[0], time.Second, putOf("a", 0)).Put.Header.Revision
			w.until(t, electionTimeout*3/2, "the event", func() bool { return watcher.poll().lastEvent >= rev })
		}
		deliver()
		w.cutFromMembers(w.nodes[first])
		w.cutFromMembers(w.nodes[first+1])
		deliver()
	}
}
