package integration

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// Members with and without replicas agree on HashKV at the revision of a compaction: before it,
// after it, and after a restart, which forgets the hash as it does in etcd. A store that an
// earlier release compacted is in the last state.
func TestMembersAgreeOnTheHashOfACompaction(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 4, testcluster.Options{Configure: func(c *config.Config) { c.Replicas = 3 }})
	wantEverywhere := func(when, want string) {
		t.Helper()
		for i, n := range c.Nodes {
			h, err := pb.NewMaintenanceClient(n.Client().ActiveConnection()).HashKV(t.Context(), &pb.HashKVRequest{Revision: 4})
			if got := fmt.Sprintf("%d after %d", h.GetHash(), h.GetCompactRevision()); err != nil || got != want {
				t.Errorf("%s, member %d: %s (%v), want %s", when, i+1, got, err, want)
			}
		}
	}
	kv := pb.NewKVClient(c.Nodes[0].Client().ActiveConnection())
	for _, value := range []string{"1", "2", "", "3"} {
		var err error
		if value == "" {
			_, err = kv.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("a")})
		} else {
			_, err = kv.Put(t.Context(), &pb.PutRequest{Key: []byte("a"), Value: []byte(value)})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	wantEverywhere("before the compaction", "1363947557 after -1")
	if _, err := kv.Compact(t.Context(), &pb.CompactionRequest{Revision: 4}); err != nil {
		t.Fatal(err)
	}
	wantEverywhere("after the compaction", "1363947557 after -1")
	c.Each((*testcluster.Node).Close)
	c.Each((*testcluster.Node).Restart)
	wantEverywhere("after a restart", "1084519789 after 4")
}
