package follow

import (
	"bytes"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

func TestAMoveAndItsForwardedTrafficAreShown(t *testing.T) {
	r := newRig(t)
	etcd, a := r.etcd(processes.Options{}), r.arrival(1, nil)
	r.must(nil, a.start(etcd.settings(), true))
	a.awaitRevision(1)
	events := r.watching(a.user, "key")
	r.must(a.user.Put(r.ctx, "key", "value"))
	r.must(a.user.Get(r.ctx, "key"))
	r.nextOf(events)

	admin := adminpb.NewAdminClient(a.root.ActiveConnection())
	top, err := admin.Top(r.ctx, &adminpb.TopRequest{WindowSeconds: 60})
	r.must(top, err)
	if k := top.Keys; len(k) != 1 || !bytes.Equal(k[0].Key, []byte("a/key")) || k[0].Traffic.Reads*k[0].Traffic.Writes*k[0].Traffic.WatchEvents == 0 {
		t.Errorf("the keys are %v", k)
	}
	st, err := admin.ClusterStatus(r.ctx, &adminpb.ClusterStatusRequest{})
	r.must(st, err)
	if m := st.TenantMoves; len(m) != 1 || m[0].Tenant != "a" || m[0].Status.Phase != phaseFollowing {
		t.Errorf("the moves are %v", m)
	}
	a.promote()
	r.await("the end of the move among the events", func() bool {
		resp, err := adminpb.NewEventsClient(a.root.ActiveConnection()).ListEvents(r.ctx, &adminpb.ListEventsRequest{Kinds: []string{"tenant-move"}})
		r.must(resp, err)
		return slices.EqualFunc(resp.Events, []string{"The move into tenant a ended.", "A move into tenant a began."},
			func(e *adminpb.ClusterEvent, message string) bool { return e.Message == message })
	})
}
