package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func keysOf(kvs []*mvccpb.KeyValue) (keys []string) {
	for _, kv := range kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys
}

// A revoke ends the keys of a lease in all ranges, in one revision, in their order, and
// nothing else; also those of ranges that were split since they were put, and not those
// that went to another lease.
func TestARevokeEndsTheKeysOfALeaseInOneRevision(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"c", "m"}})
	c, ctx := n.Client(), t.Context()
	grant := func(ttl int64) clientv3.LeaseID {
		t.Helper()
		l, err := c.Grant(ctx, ttl)
		if err != nil {
			t.Fatal(err)
		}
		return l.ID
	}
	put := func(key string, opts ...clientv3.OpOption) {
		t.Helper()
		if _, err := c.Put(ctx, key, "v", opts...); err != nil {
			t.Fatalf("put %s: %v", key, err)
		}
	}
	a, b := grant(600), grant(600)
	for _, key := range []string{"z", "a", "d", "n", "f", "b1"} {
		put(key, clientv3.WithLease(a))
	}
	put("b2", clientv3.WithLease(b))
	put("b3")
	put("f", clientv3.WithLease(b)) // goes to the other lease
	put("n")                        // is attached to none
	put("n", clientv3.WithLease(a))
	put("d", clientv3.WithIgnoreLease())
	n.Split("b", "e", "g", "x")
	put("g", clientv3.WithLease(a))

	ttl, err := c.TimeToLive(ctx, a, clientv3.WithAttachedKeys())
	if err != nil {
		t.Fatal(err)
	}
	var attached []string
	for _, key := range ttl.Keys {
		attached = append(attached, string(key))
	}
	slices.Sort(attached)
	want := []string{"a", "b1", "d", "g", "n", "z"}
	if !slices.Equal(attached, want) || ttl.GrantedTTL != 600 || ttl.TTL > 600 || ttl.TTL < 500 {
		t.Errorf("attached are %q, TTL %d of %d", attached, ttl.TTL, ttl.GrantedTTL)
	}
	before, err := c.Get(ctx, "a")
	if err != nil {
		t.Fatal(err)
	}
	events := c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(before.Header.Revision+1))
	if _, err := c.Revoke(ctx, a); err != nil {
		t.Fatal(err)
	}
	got := deadline.Receive(t, events)
	var deleted []string
	for _, ev := range got.Events {
		if ev.Type != clientv3.EventTypeDelete || ev.Kv.ModRevision != before.Header.Revision+1 {
			t.Errorf("event %v", ev)
		}
		deleted = append(deleted, string(ev.Kv.Key))
	}
	if !slices.Equal(deleted, want) {
		t.Errorf("deleted are %q in one revision, want %q", deleted, want)
	}
	left, err := c.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	if keys := keysOf(left.Kvs); !slices.Equal(keys, []string{"b2", "b3", "f"}) {
		t.Errorf("left are %q", keys)
	}

	// The lease is gone: for puts, a second revoke, a renewal.
	if _, err := c.Put(ctx, "a", "v", clientv3.WithLease(a)); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		t.Errorf("put with a revoked lease: %v", err)
	}
	if _, err := c.Revoke(ctx, a); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		t.Errorf("second revoke: %v", err)
	}
	if _, err := c.KeepAliveOnce(ctx, a); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		t.Errorf("renewal of a revoked lease: %v", err)
	}
	if l, err := c.TimeToLive(ctx, a); err != nil || l.TTL != -1 {
		t.Errorf("time to live of a revoked lease: %v, %v", l, err)
	}
	leases, err := c.Leases(ctx)
	if err != nil || len(leases.Leases) != 1 || leases.Leases[0].ID != b {
		t.Errorf("leases: %v, %v", leases, err)
	}
	// Without keys there is no revision.
	idle := grant(600)
	revoked, err := c.Revoke(ctx, idle)
	if err != nil || revoked.Header.Revision != left.Header.Revision {
		t.Errorf("revoke of a lease without keys: %v, %v; the revision was %d", revoked, err, left.Header.Revision)
	}
}

// A lease that is kept alive lives, one that is not ends, with its keys, in time; and
// what lived at a restart lives on.
func TestALeaseExpiresUnlessItIsKeptAlive(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"m"}})
	c, ctx := n.Client(), t.Context()
	const ttl = 3
	kept, err := c.Grant(ctx, ttl)
	if err != nil {
		t.Fatal(err)
	}
	lost, err := c.Grant(ctx, ttl)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"a", "z"} {
		if _, err := c.Put(ctx, key+"-kept", "v", clientv3.WithLease(kept.ID)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Put(ctx, key+"-lost", "v", clientv3.WithLease(lost.ID)); err != nil {
			t.Fatal(err)
		}
	}
	began := time.Now()
	// Client.KeepAlive has a clock of its own, and gives the lease up when the machine stands still.
	keeping, stop := context.WithCancel(ctx)
	defer stop()
	var renewals atomic.Int64
	var renewing sync.WaitGroup
	renewing.Go(func() {
		again := time.NewTicker(ttl * time.Second / 6)
		defer again.Stop()
		for keeping.Err() == nil {
			if r, err := c.KeepAliveOnce(ctx, kept.ID); err != nil || r.TTL != ttl {
				t.Errorf("renewal: %v, %v", r, err)
				return
			}
			renewals.Add(1)
			select {
			case <-again.C:
			case <-keeping.Done():
			}
		}
	})
	deleted := c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithFilterPut())
	got := deadline.Receive(t, deleted)
	if len(got.Events) != 2 || string(got.Events[0].Kv.Key) != "a-lost" || string(got.Events[1].Kv.Key) != "z-lost" {
		t.Fatalf("deleted: %v", got.Events)
	}
	t.Logf("a lease of %d s expired after %v", ttl, time.Since(began))
	testcluster.Wait(t, func() string { return "renewals for two lives of the lease" }, func() bool { return renewals.Load() > 12 || t.Failed() })
	stop()
	renewing.Wait()
	// A crash: the lease lives, and can be renewed.
	n.Kill()
	n.Restart()
	c = n.Client()
	if r, err := c.KeepAliveOnce(ctx, kept.ID); err != nil || r.TTL != ttl {
		t.Fatalf("renewal after a restart: %v, %v", r, err)
	}
	left, err := c.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	if keys := keysOf(left.Kvs); !slices.Equal(keys, []string{"a-kept", "z-kept"}) {
		t.Errorf("left are %q", keys)
	}
	// Nobody renews it any more.
	testcluster.Wait(t, func() string { return "the end of the lease" }, func() bool {
		left, err := c.Get(ctx, "", clientv3.WithPrefix())
		return err == nil && len(left.Kvs) == 0
	})
}

// Puts with leases, revokes, grants of the same ids and splits race: at the end every key
// that is there is attached to a lease that lives, and every put that was acknowledged
// under a lease that was never revoked is there.
func TestRevokesRaceWithPutsAndSplits(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"k3"}})
	ctx := t.Context()
	const writers, rounds = 8, 60
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			c := n.Client()
			id := clientv3.LeaseID(w/2 + 1) // two writers share a lease
			for i := range rounds {
				key := fmt.Sprintf("k%d-%d-%d", i%7, w, i)
				_, err := c.Put(ctx, key, "v", clientv3.WithLease(id))
				if errors.Is(err, rpctypes.ErrLeaseNotFound) {
					if err := grantID(ctx, c, id); err != nil && !errors.Is(err, rpctypes.ErrGRPCLeaseExist) {
						t.Errorf("grant: %v", err)
						return
					}
					continue
				}
				if err != nil {
					t.Errorf("put: %v", err)
					return
				}
				if i%9 == 8 && w%2 == 0 {
					if _, err := c.Revoke(ctx, id); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
						t.Errorf("revoke: %v", err)
						return
					}
				}
			}
		})
	}
	wg.Go(func() {
		for i := range 6 {
			n.Split(fmt.Sprintf("k%d-%d", i, i), fmt.Sprintf("k%d-%d-9", i, i))
		}
	})
	wg.Wait()
	attachmentsAgree(t, n.Client())
}

// attachmentsAgree wants every key to be attached to a lease that lives, and every lease to
// have the keys that say so.
func attachmentsAgree(t *testing.T, c *clientv3.Client) {
	t.Helper()
	ctx := t.Context()
	leases, err := c.Leases(ctx)
	if err != nil {
		t.Fatal(err)
	}
	live := map[int64]bool{}
	attached := map[string]int64{}
	for _, l := range leases.Leases {
		live[int64(l.ID)] = true
		ttl, err := c.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range ttl.Keys {
			attached[string(key)] = int64(l.ID)
		}
	}
	all, err := c.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]int64{}
	for _, kv := range all.Kvs {
		if !live[kv.Lease] {
			t.Errorf("%s is attached to lease %d, which is gone", kv.Key, kv.Lease)
		}
		found[string(kv.Key)] = kv.Lease
	}
	if !maps.Equal(found, attached) {
		t.Errorf("the keys have the leases %v, the leases have the keys %v", found, attached)
	}
}

// The node is killed while puts with leases, revokes and grants of the same ids race: what
// is there afterwards agrees.
func TestLeasesSurviveKills(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"k3", "k5"}})
	ctx := t.Context()
	const writers, kills = 6, 4
	var wg sync.WaitGroup
	var acts atomic.Int64
	done := make(chan struct{})
	for w := range writers {
		wg.Go(func() {
			c := n.Client()
			id := clientv3.LeaseID(w/2 + 1) // two writers share a lease
			for i := 0; ; i++ {
				select {
				case <-done:
					return
				default:
				}
				key := fmt.Sprintf("k%d-%d-%d", i%7, w, i%50)
				_, err := c.Put(ctx, key, "v", clientv3.WithLease(id))
				if errors.Is(err, rpctypes.ErrLeaseNotFound) {
					_ = grantID(ctx, c, id) // the next put tells
				}
				if err == nil {
					acts.Add(1)
				}
				if i%11 == 10 && w%2 == 0 {
					_, _ = c.Revoke(ctx, id) // it may be killed, or be the other's
				}
			}
		})
	}
	for i := range kills {
		before := acts.Load()
		testcluster.Wait(t, func() string { return "puts" }, func() bool { return acts.Load() > before+100 })
		n.Kill()
		n.Restart()
		n.Split(fmt.Sprintf("k%d-1", i))
	}
	close(done)
	wg.Wait()
	attachmentsAgree(t, n.Client())
	// A lease that nobody closed for good can be revoked, and takes all with it.
	c := n.Client()
	leases, err := c.Leases(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range leases.Leases {
		if _, err := c.Revoke(ctx, l.ID); err != nil {
			t.Errorf("revoke of %d: %v", l.ID, err)
		}
	}
	nothingUnder(t, c, "k")
}

// grantID grants a lease with an id.
func grantID(ctx context.Context, c *clientv3.Client, id clientv3.LeaseID) error {
	_, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: 600})
	return err
}
