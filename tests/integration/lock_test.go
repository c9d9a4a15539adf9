package integration

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	epb "github.com/hawser-kv/hawser/proto/electionpb"
	lpb "github.com/hawser-kv/hawser/proto/lockpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// splitAlong splits the node at keys, one after the other, while others act.
func splitAlong(n *testcluster.Node, wg *sync.WaitGroup, keys ...string) {
	wg.Go(func() {
		for _, k := range keys {
			n.Split(k)
		}
	})
}

// Clients of the Lock service exclude each other, whatever is split meanwhile, and leave
// nothing behind.
func TestTheLockServiceExcludes(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"m"}})
	var wg sync.WaitGroup
	var inside, times atomic.Int64
	const clients, rounds = 6, 8
	for range clients {
		wg.Go(func() {
			c := n.Client()
			lease, err := c.Grant(t.Context(), 600)
			if err != nil {
				t.Error(err)
				return
			}
			locks := lpb.NewLockClient(c.ActiveConnection())
			for range rounds {
				held, err := locks.Lock(t.Context(), &lpb.LockRequest{Name: []byte("mutex"), Lease: int64(lease.ID)})
				if err != nil {
					t.Errorf("lock: %v", err)
					return
				}
				if want := fmt.Sprintf("mutex/%x", lease.ID); string(held.Key) != want || held.Header.GetRevision() == 0 {
					t.Errorf("the key is %q, want %q; header %v", held.Key, want, held.Header)
				}
				if inside.Add(1) != 1 {
					t.Error("two clients have the lock")
				}
				times.Add(1)
				inside.Add(-1)
				if _, err := locks.Unlock(t.Context(), &lpb.UnlockRequest{Key: held.Key}); err != nil {
					t.Errorf("unlock: %v", err)
					return
				}
			}
		})
	}
	splitAlong(n, &wg, "mutex", "mutex/4", "mutex/8", "mutex0", "a")
	wg.Wait()
	if times.Load() != clients*rounds {
		t.Errorf("the lock was had %d times", times.Load())
	}
	nothingUnder(t, n.Client(), "mutex")
}

func nothingUnder(t *testing.T, c *clientv3.Client, prefix string) {
	t.Helper()
	left, err := c.Get(t.Context(), prefix, clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	if len(left.Kvs) > 0 {
		t.Errorf("keys are left: %q", keysOf(left.Kvs))
	}
}

// Who waits for a lock and leaves, leaves no key behind; who asks under a lease that is
// not there is told so; and the end of a lease gives its lock to the next.
func TestWhoWaitsForALockCanLeave(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{})
	c, ctx := n.Client(), t.Context()
	locks := lpb.NewLockClient(c.ActiveConnection())
	lock := func(ctx context.Context) (*lpb.LockResponse, error) {
		lease, err := c.Grant(t.Context(), 600)
		if err != nil {
			t.Fatal(err)
		}
		return locks.Lock(ctx, &lpb.LockRequest{Name: []byte("l"), Lease: int64(lease.ID)})
	}
	waiting := func(keys int) {
		t.Helper()
		testcluster.Wait(t, func() string { return fmt.Sprintf("%d keys", keys) }, func() bool {
			resp, err := c.Get(ctx, "l/", clientv3.WithPrefix())
			return err == nil && len(resp.Kvs) == keys
		})
	}
	first, err := lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	leaving, leave := context.WithCancel(ctx)
	left := make(chan error, 1)
	go func() {
		_, err := lock(leaving)
		left <- err
	}()
	waiting(2)
	// Others can read the key before its put is answered. The call waits only once it watches.
	testcluster.Wait(t, func() string { return "the waiter's watch" }, func() bool { return n.Inside().Core().Watch.Stats().Watchers == 1 })
	leave()
	if err := deadline.Receive(t, left); status.Code(err) != codes.Canceled {
		t.Errorf("who left is told %v", err)
	}
	waiting(1)

	next := make(chan error, 1)
	go func() {
		_, err := lock(ctx)
		next <- err
	}()
	waiting(2)
	kv, err := c.Get(ctx, string(first.Key))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Revoke(ctx, clientv3.LeaseID(kv.Kvs[0].Lease)); err != nil {
		t.Fatal(err)
	}
	if err := deadline.Receive(t, next); err != nil {
		t.Errorf("the next: %v", err)
	}
	if _, err := locks.Lock(ctx, &lpb.LockRequest{Name: []byte("l"), Lease: 77}); status.Code(err) != codes.Unknown || status.Convert(err).Message() != "etcdserver: requested lease not found" {
		t.Errorf("lock under an unknown lease: %v", err)
	}
	// Without a lease the server makes one.
	own, err := locks.Lock(ctx, &lpb.LockRequest{Name: []byte("other")})
	if err != nil {
		t.Fatal(err)
	}
	kv, err = c.Get(ctx, string(own.Key))
	if err != nil || len(kv.Kvs) != 1 {
		t.Fatalf("%v, %v", kv, err)
	}
	if ttl, err := c.TimeToLive(ctx, clientv3.LeaseID(kv.Kvs[0].Lease)); err != nil || ttl.GrantedTTL != 60 {
		t.Errorf("the lease that the server made: %v, %v", ttl, err)
	}
	// A node that stops does not wait for who waits.
	go func() {
		_, err := lock(ctx)
		next <- err
	}()
	waiting(2)
	n.Close()
	if err := deadline.Receive(t, next); err == nil {
		t.Error("a lock was given by a node that has stopped")
	}
}

// The Election service: one is elected at a time, observers see each, and who resigns
// gives way.
func TestTheElectionService(t *testing.T) {
	t.Parallel()
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"e/", "f"}})
	c, ctx := n.Client(), t.Context()
	elections := epb.NewElectionClient(c.ActiveConnection())
	name := []byte("e")
	if _, err := elections.Leader(ctx, &epb.LeaderRequest{Name: name}); status.Code(err) != codes.Unknown || status.Convert(err).Message() != "election: no leader" {
		t.Errorf("leader of nothing: %v", err)
	}
	if _, err := elections.Proclaim(ctx, &epb.ProclaimRequest{}); status.Convert(err).Message() != `"leader" field must be provided` {
		t.Errorf("proclaim without a leader: %v", err)
	}
	observed, err := elections.Observe(ctx, &epb.LeaderRequest{Name: name})
	if err != nil {
		t.Fatal(err)
	}
	saw := func(value string) {
		t.Helper()
		if r, err := observed.Recv(); err != nil || string(r.Kv.GetValue()) != value {
			t.Fatalf("observed %v, %v, want %q", r, err, value)
		}
	}
	campaign := func(value string) (*epb.CampaignResponse, error) {
		lease, err := c.Grant(ctx, 600)
		if err != nil {
			return nil, err
		}
		return elections.Campaign(ctx, &epb.CampaignRequest{Name: name, Lease: int64(lease.ID), Value: []byte(value)})
	}
	one, err := campaign("one")
	if err != nil {
		t.Fatal(err)
	}
	saw("one")
	elected := make(chan error, 1)
	var two *epb.CampaignResponse
	go func() {
		var err error
		two, err = campaign("two")
		elected <- err
	}()
	n.Split("e/4", "e/8")
	if _, err := elections.Proclaim(ctx, &epb.ProclaimRequest{Leader: one.Leader, Value: []byte("uno")}); err != nil {
		t.Fatal(err)
	}
	saw("uno")
	if r, err := elections.Leader(ctx, &epb.LeaderRequest{Name: name}); err != nil || string(r.Kv.GetValue()) != "uno" || r.Kv.GetLease() != one.Leader.GetLease() {
		t.Errorf("leader: %v, %v", r, err)
	}
	if _, err := elections.Resign(ctx, &epb.ResignRequest{Leader: one.Leader}); err != nil {
		t.Fatal(err)
	}
	if err := deadline.Receive(t, elected); err != nil {
		t.Fatal(err)
	}
	saw("two")
	if _, err := elections.Proclaim(ctx, &epb.ProclaimRequest{Leader: one.Leader, Value: []byte("again")}); status.Convert(err).Message() != "election: not leader" {
		t.Errorf("proclaim of one who has resigned: %v", err)
	}
	if _, err := elections.Resign(ctx, &epb.ResignRequest{Leader: two.Leader}); err != nil {
		t.Fatal(err)
	}
	nothingUnder(t, c, "e/")
}

// clientv3's concurrency package works while the ranges of its keys are split: its
// mutexes exclude, its elections have one leader, its transactions lose no update.
func TestTheConcurrencyPackage(t *testing.T) {
	n := testcluster.Start(t, testcluster.Options{Splits: []string{"m"}})
	ctx := t.Context()
	var wg sync.WaitGroup
	var inside atomic.Int64
	const clients, rounds = 5, 6
	for i := range clients {
		wg.Go(func() {
			c := n.Client()
			s, err := concurrency.NewSession(c, concurrency.WithTTL(600))
			if err != nil {
				t.Error(err)
				return
			}
			defer s.Close()
			m := concurrency.NewMutex(s, "mutex")
			e := concurrency.NewElection(s, "n/election")
			for range rounds {
				if err := m.Lock(ctx); err != nil {
					t.Errorf("lock: %v", err)
					return
				}
				if inside.Add(1) != 1 {
					t.Error("two clients have the mutex")
				}
				inside.Add(-1)
				if err := m.Unlock(ctx); err != nil {
					t.Errorf("unlock: %v", err)
					return
				}
				add := func(stm concurrency.STM) error {
					for _, key := range []string{"counter/a", "z/counter"} {
						stm.Put(key, stm.Get(key)+"x")
					}
					return nil
				}
				if _, err := concurrency.NewSTM(c, add); err != nil {
					t.Errorf("transaction: %v", err)
					return
				}
			}
			if err := e.Campaign(ctx, fmt.Sprint(i)); err != nil {
				t.Errorf("campaign: %v", err)
				return
			}
			if l, err := e.Leader(ctx); err != nil || string(l.Kvs[0].Value) != fmt.Sprint(i) {
				t.Errorf("leader %d: %v, %v", i, l, err)
			}
			if err := e.Resign(ctx); err != nil {
				t.Errorf("resign: %v", err)
			}
		})
	}
	splitAlong(n, &wg, "mutex", "mutex/5", "n/", "n/election/3", "z/", "counter/a")
	wg.Wait()
	c := n.Client()
	for _, key := range []string{"counter/a", "z/counter"} {
		resp, err := c.Get(ctx, key)
		if err != nil || len(resp.Kvs) != 1 || len(resp.Kvs[0].Value) != clients*rounds {
			t.Errorf("%s: %v, %v, want %d updates", key, resp, err, clients*rounds)
		}
	}
	nothingUnder(t, c, "mutex")
	nothingUnder(t, c, "n/")
	if leases, err := c.Leases(ctx); err != nil || len(leases.Leases) > 0 {
		t.Errorf("leases are left of sessions that were closed: %v, %v", leases, err)
	}
	// A session that ends takes its key with it.
	s, err := concurrency.NewSession(c, concurrency.WithTTL(2))
	if err != nil {
		t.Fatal(err)
	}
	m := concurrency.NewMutex(s, "orphan")
	if err := m.Lock(ctx); err != nil {
		t.Fatal(err)
	}
	other, err := concurrency.NewSession(c, concurrency.WithTTL(600))
	if err != nil {
		t.Fatal(err)
	}
	if err := concurrency.NewMutex(other, "orphan").TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
		t.Errorf("a lock that is held: %v", err)
	}
	s.Orphan()
	if err := concurrency.NewMutex(other, "orphan").Lock(ctx); err != nil {
		t.Errorf("the lock of a session that has expired: %v", err)
	}
}
