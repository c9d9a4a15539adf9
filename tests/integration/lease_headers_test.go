package integration

import (
	"context"
	"fmt"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// TestLeaseHeadersNameTheRevisionOfTheCall: etcd/L3. One node leads, so the others delegate.
func TestLeaseHeadersNameTheRevisionOfTheCall(t *testing.T) {
	nodes := testcluster.StartCluster(t, 3, testcluster.Options{}).Nodes
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, writer := t.Context(), nodes[0].Client()
	noise, stop := context.WithCancel(ctx)
	var writers sync.WaitGroup
	defer func() { stop(); writers.Wait() }()
	for i := range 3 {
		writers.Go(func() {
			for noise.Err() == nil {
				_, _ = writer.Put(noise, fmt.Sprint("noise", i), "") // only the revisions matter
			}
		})
	}
	for i := range 12 {
		c, other, key := nodes[i%3].Client(), nodes[(i+1)%3].Client(), fmt.Sprint("leased", i)
		// afterAPut wants a header that is not older than what another node has just acknowledged.
		afterAPut := func(what string, call func() int64) {
			put, err := other.Put(ctx, "marker", "")
			check(err)
			if got := call(); got < put.Header.Revision {
				t.Errorf("%s has revision %d after a put at %d", what, got, put.Header.Revision)
			}
		}
		var leases [2]clientv3.LeaseID
		for j := range leases {
			afterAPut("a grant", func() int64 {
				granted, err := c.Grant(ctx, 600)
				check(err)
				leases[j] = granted.ID
				return granted.Revision
			})
		}
		afterAPut("a revoke without keys", func() int64 {
			revoked, err := c.Revoke(ctx, leases[0])
			check(err)
			return revoked.Header.Revision
		})
		put, err := c.Put(ctx, key, "", clientv3.WithLease(leases[1]))
		check(err)
		revoked, err := c.Revoke(ctx, leases[1])
		check(err)
		deleted := <-c.Watch(noise, key, clientv3.WithRev(put.Header.Revision+1))
		check(deleted.Err())
		if at := deleted.Events[0].Kv.ModRevision; revoked.Header.Revision != at {
			t.Errorf("a revoke has revision %d, and deleted its key at %d", revoked.Header.Revision, at)
		}
	}
}
