package integration

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// Leases that expire together are revoked together, and yet each has a revision of its own
// with all its keys and nothing else.
func TestLeasesThatExpireTogetherEndEachInOneRevision(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"m"}})
	c, ctx := n.Client(), t.Context()
	const leases, ttl = 200, 3
	deleted := c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithFilterPut())
	before := n.Inside().Core().Router.Stats().Transactions
	each := func(do func(i int)) {
		var all sync.WaitGroup
		for from := range 20 {
			all.Go(func() {
				for i := from; i < leases && ctx.Err() == nil; i += 20 {
					do(i)
				}
			})
		}
		all.Wait()
	}
	// Each lease has its number in its keys; some have none.
	ids := make([]clientv3.LeaseID, leases)
	each(func(i int) {
		l, err := c.Grant(ctx, ttl)
		if err != nil {
			t.Error(err)
			return
		}
		ids[i] = l.ID
		var puts []clientv3.Op
		for _, key := range []string{"a", "b", "z"}[:i%4] {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("%s/%03d", key, i), "v", clientv3.WithLease(l.ID)))
		}
		if _, err := c.Txn(ctx).Then(puts...).Commit(); err != nil {
			t.Errorf("keys of lease %d: %v", i, err)
		}
	})
	begun := n.Inside().Core().Router.Stats().Transactions - before
	each(func(i int) { _, _ = c.KeepAliveOnce(ctx, ids[i]) }) // one may have expired: the machine may stand still
	if t.Failed() {
		return
	}
	const keys = leases / 4 * (1 + 2 + 3)
	at := map[int64][]string{}
	for seen := 0; seen < keys; {
		resp, ok := deadline.ReceiveOK(t, deleted)
		if !ok || resp.Err() != nil {
			t.Fatalf("watch: %v", resp.Err())
		}
		for _, e := range resp.Events {
			at[e.Kv.ModRevision] = append(at[e.Kv.ModRevision], string(e.Kv.Key))
			seen++
		}
	}
	for rev, keys := range at {
		number := keys[0][2:]
		var i int
		if _, err := fmt.Sscanf(number, "%d", &i); err != nil {
			t.Fatal(err)
		}
		if want := []string{"a/" + number, "b/" + number, "z/" + number}[:i%4]; !slices.Equal(keys, want) {
			t.Errorf("revision %d has deleted %v, want %v", rev, keys, want)
		}
	}
	testcluster.Wait(t, func() string { return "the leases without keys to end" }, func() bool {
		l, err := c.Leases(ctx)
		return err == nil && len(l.Leases) == 0
	})
	ended := n.Inside().Core().Router.Stats().Transactions - before - begun
	t.Logf("%d transactions have ended %d leases with keys", ended, len(at))
	if len(at) != leases*3/4 || ended >= leases/2 {
		t.Errorf("%d revisions and %d transactions have ended %d leases with keys, want one revision each and fewer transactions", len(at), ended, leases*3/4)
	}
}

// Leases that have many keys between them end one by one, though they expire together.
func TestLeasesWithManyKeysEndApart(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{})
	c, ctx := n.Client(), t.Context()
	const leases, keys = 3, 2000
	deleted := c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithFilterPut())
	var ids []clientv3.LeaseID
	for range leases {
		l, err := c.Grant(ctx, 5)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, l.ID)
	}
	for i := range leases {
		for at := 0; at < keys; at += 100 {
			var puts []clientv3.Op
			for k := range 100 {
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("%d/%04d", i, at+k), "v", clientv3.WithLease(ids[i])))
			}
			if _, err := c.Txn(ctx).Then(puts...).Commit(); err != nil {
				t.Fatal(err)
			}
			for _, id := range ids { // however slow the machine is
				if _, err := c.KeepAliveOnce(ctx, id); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	at := map[int64]int{}
	for seen := 0; seen < leases*keys; {
		resp := deadline.Receive(t, deleted)
		if resp.Err() != nil {
			t.Fatal(resp.Err())
		}
		for _, e := range resp.Events {
			at[e.Kv.ModRevision]++
			seen++
		}
	}
	if len(at) != leases {
		t.Errorf("%d leases with %d keys each have ended in %v", leases, keys, at)
	}
}

// Leases of one range end, too, when it was cut into many since they were used.
func TestLeasesOfARangeThatWasCutEnd(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{})
	c, ctx := n.Client(), t.Context()
	deleted := c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithFilterPut())
	var keys []string
	for i := range 20 {
		l, err := c.Grant(ctx, 5)
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, fmt.Sprintf("%02d", i))
		if _, err := c.Put(ctx, keys[i], "v", clientv3.WithLease(l.ID)); err != nil {
			t.Fatal(err)
		}
	}
	n.Split(keys[1:]...)
	at := map[int64]string{}
	for seen := 0; seen < len(keys); {
		resp := deadline.Receive(t, deleted)
		if resp.Err() != nil {
			t.Fatal(resp.Err())
		}
		for _, e := range resp.Events {
			at[e.Kv.ModRevision] = string(e.Kv.Key)
			seen++
		}
	}
	if got := slices.Sorted(maps.Values(at)); !slices.Equal(got, keys) {
		t.Errorf("%v have ended at revisions of their own, want %v", got, keys)
	}
}
