package remote

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A leader asks about the owner of every slow latch, and each start of a proxy has a new id.
func TestAskingAboutProxiesLeavesNothingBehind(t *testing.T) {
	const member, firstProxy = 2, 100
	timers := 0
	r := newWithDefaults(Config{
		NodeID: 1, SilentAfter: time.Second, Dial: func(uint64) Peer { return nil },
		After: func(time.Duration, func()) func() { timers++; return func() {} },
	})
	r.Cut(&placementpb.Cut{First: true, Nodes: &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 1}, {NodeId: member}}}})
	before := timers
	for id := uint64(firstProxy); id < firstProxy+1000; id++ {
		if r.Silent(id) {
			t.Fatalf("proxy %x counts as silent", id)
		}
	}
	if timers != before || len(r.contacts.byNode) > 0 {
		t.Errorf("%d timers and %d contacts for proxies", timers-before, len(r.contacts.byNode))
	}
	if before = timers; r.Silent(member) || timers != before+1 {
		t.Errorf("%d timers for a member's pings, want 1", timers-before)
	}
}
