package placement_test

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Answers are delivered whenever the lock is released, so the revisions that they see count its holds.
func TestBatchSharesTheLockUpToABound(t *testing.T) {
	n := open(t, memDB(t), 1, 1)
	n.group.run(t)
	n.register(1, 1)
	_, session, _ := n.c.Session()
	var batch []*placementpb.ToSequencer
	for range 100 {
		batch = append(batch, &placementpb.ToSequencer{ClusterId: 7, NodeId: 1, Session: session,
			Body: &placementpb.ToSequencer_Grant{Grant: &placementpb.GrantRequest{RangeId: 1, Epoch: 1, Term: 1, Count: 1}}})
	}
	// These outrun the bound, which is then raised far enough for a whole batch.
	n.svc.ReceiveAll(batch)
	n.group.run(t)
	n.svc.ReceiveAll(batch)
	n.group.run(t)
	first := n.svc.Stats().Revision
	var seen []int64
	n.ranges = func(_ uint64, m *placementpb.FromSequencer) {
		seen = append(seen, n.svc.Stats().Revision-first)
		if got := m.GetGrant().GetFirst() - first; got != int64(len(seen)) {
			t.Errorf("answer %d has revision %d", len(seen), got)
		}
	}
	n.svc.ReceiveAll(batch)
	if len(seen) != len(batch) {
		t.Fatalf("%d answers", len(seen))
	}
	if holds := slices.Compact(seen); !slices.Equal(holds, []int64{64, 100}) {
		t.Errorf("the lock was released after the grants %v", holds)
	}
}
