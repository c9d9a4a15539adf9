package node

import (
	"context"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// On the Raft tick this lease would live for a minute: six heartbeats.
func TestLeaseExpiryDoesNotWaitForHeartbeats(t *testing.T) {
	n := restarted(t, vfs.NewMem(), func(c *Config) {
		c.HeartbeatInterval, c.ElectionTimeout = 10*time.Second, 50*time.Second
		c.Tune = func(cc *CoreConfig) { cc.Sequencer.Leases.MinTTL = 2 }
	})
	defer closeTest(t, n)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	client, begin := dial(t, n), time.Now()
	lease, err := client.Grant(ctx, 2)
	if err != nil {
		t.Fatal(err)
	}
	put, err := client.Put(ctx, "k", "v", clientv3.WithLease(lease.ID))
	if err != nil {
		t.Fatal(err)
	}
	got := <-client.Watch(ctx, "k", clientv3.WithRev(put.Header.Revision+1))
	if len(got.Events) != 1 || got.Events[0].Type != clientv3.EventTypeDelete {
		t.Fatalf("the lease did not expire: %+v", got)
	}
	if lived := time.Since(begin); lived < 2*time.Second {
		t.Errorf("a lease of 2 s expired after %s", lived)
	}
}
