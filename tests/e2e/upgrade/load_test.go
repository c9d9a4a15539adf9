package upgrade

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const writers = 4

// load is what the user app does through all members while they are replaced. Each writer
// puts new keys into several ranges, singly and in transactions, and reads them back. One
// watch follows all of it, and one lease is kept alive.
type load struct {
	t                  *testing.T
	client             *clientv3.Client
	stop               atomic.Bool
	writing, following sync.WaitGroup
	lease              clientv3.LeaseID
	// pace, if set, allows one write per tick.
	pace atomic.Pointer[time.Ticker]

	mu sync.Mutex
	// acknowledged and watched are the revisions of keys.
	acknowledged, watched map[string]int64
	// interrupted counts requests whose member stopped under them.
	interrupted int
}

func startLoad(t *testing.T, endpoints []string) *load {
	l := &load{t: t, client: connect(t, "app", appPassword, endpoints...), acknowledged: map[string]int64{}, watched: map[string]int64{}}
	ctx := t.Context()
	t.Cleanup(func() { // runs after ctx has ended
		l.writing.Wait()
		l.following.Wait()
	})
	lease, err := l.client.Grant(ctx, 20)
	check(t, err)
	l.lease = lease.ID
	first, err := l.client.Put(ctx, "/app/kept", "", clientv3.WithLease(lease.ID))
	check(t, err)
	renewals, err := l.client.KeepAlive(ctx, lease.ID)
	check(t, err)
	l.following.Go(func() { l.followRenewals(ctx, renewals) })
	l.following.Go(func() { l.watch(ctx, first.Header.Revision+1) })
	for w := range writers {
		l.writing.Go(func() {
			for i := 0; !l.stop.Load() && ctx.Err() == nil; i++ {
				l.write(ctx, w, i)
				if pace := l.pace.Load(); pace != nil {
					<-pace.C
				}
			}
		})
	}
	return l
}

// followRenewals fails the test if the client gives up its lease. The writes since the last renewal tell
// a fault of keep-alives from a cluster that served nothing.
func (l *load) followRenewals(ctx context.Context, renewals <-chan *clientv3.LeaseKeepAliveResponse) {
	acknowledged := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.acknowledged)
	}
	last, before := time.Now(), 0
	for range renewals {
		last, before = time.Now(), acknowledged()
	}
	if ctx.Err() == nil {
		l.t.Errorf("keep-alives ended %v after the renewal at %s; %d keys were acknowledged meanwhile",
			time.Since(last), last.UTC().Format(time.TimeOnly), acknowledged()-before)
	}
}

func (l *load) write(ctx context.Context, writer, i int) {
	key := func(part int) string { return fmt.Sprintf("/app/data/%d/%d-%d", part%4, writer, i) }
	keys := []string{key(i)}
	if i%3 == 0 {
		keys = append(keys, key(i+1))
	}
	var ops []clientv3.Op
	for _, k := range keys {
		ops = append(ops, clientv3.OpPut(k, strconv.Itoa(i)))
	}
	resp, err := l.client.Txn(ctx).Then(ops...).Commit()
	if err == nil {
		l.mu.Lock()
		for _, k := range keys {
			l.acknowledged[k] = resp.Header.Revision
		}
		l.mu.Unlock()
		var got *clientv3.GetResponse
		if got, err = l.client.Get(ctx, keys[0]); err == nil && got.Count != 1 {
			l.t.Errorf("%s was acknowledged and cannot be read", keys[0])
		}
	}
	var etcdErr rpctypes.EtcdError
	switch {
	case err == nil || ctx.Err() != nil:
	case status.Code(err) == codes.Unavailable, errors.As(err, &etcdErr) && etcdErr.Code() == codes.Unavailable:
		l.mu.Lock()
		l.interrupted++
		l.mu.Unlock()
	default: // a failed login among them
		l.t.Errorf("writer %d: %v", writer, err)
		l.stop.Store(true)
	}
}

func (l *load) watch(ctx context.Context, from int64) {
	var last int64
	for resp := range l.client.Watch(ctx, "/app/data/", clientv3.WithPrefix(), clientv3.WithRev(from)) {
		if resp.Err() != nil && ctx.Err() == nil {
			l.t.Errorf("watch: %v", resp.Err())
		}
		l.mu.Lock()
		for _, e := range resp.Events {
			if key := string(e.Kv.Key); l.watched[key] != 0 || e.Kv.ModRevision < last {
				l.t.Errorf("the event of %s at %d is repeated or out of order", key, e.Kv.ModRevision)
			}
			last = e.Kv.ModRevision
			l.watched[string(e.Kv.Key)] = last
		}
		l.mu.Unlock()
	}
}

// progress waits for more writes and their events, and has a new lease expire. Its watch joins
// the stream that is already open. Writers slow down while only the expiry is missing.
func (l *load) progress() {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), patience)
	defer cancel()
	watched := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.watched)
	}
	want := watched() + 200
	lease, err := l.client.Grant(ctx, 3)
	check(l.t, err)
	put, err := l.client.Put(ctx, "/app/expiring", "", clientv3.WithLease(lease.ID))
	check(l.t, err)
	expiry := l.client.Watch(ctx, "/app/expiring", clientv3.WithRev(put.Header.Revision+1))
	testcluster.Wait(l.t, func() string { return "writes and their events" }, func() bool { return watched() >= want })
	// The ticker is never stopped, because a writer may still wait for it.
	usual := l.pace.Swap(time.NewTicker(time.Second / 20))
	defer l.pace.Store(usual)
	if resp := <-expiry; len(resp.Events) != 1 || resp.Events[0].Type != clientv3.EventTypeDelete {
		l.t.Fatalf("the lease does not expire: %+v, %v", resp.Events, resp.Err())
	}
}

// verify stops the writers. Each member must have every acknowledged key at its revision, and
// the watch must have seen every key.
func (l *load) verify(endpoints []string) {
	t := l.t
	l.stop.Store(true)
	l.drain()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, endpoint := range endpoints {
		c := connect(t, "app", appPassword, endpoint)
		resp, err := c.Get(t.Context(), "/app/data/", clientv3.WithPrefix())
		check(t, err)
		stored := map[string]int64{}
		for _, kv := range resp.Kvs {
			stored[string(kv.Key)] = kv.ModRevision
		}
		for key, revision := range l.acknowledged {
			if stored[key] != revision || l.watched[key] != revision {
				t.Fatalf("%s was acknowledged at %d; %s has it at %d, and the watch saw it at %d", key, revision, endpoint, stored[key], l.watched[key])
			}
		}
		ttl, err := c.TimeToLive(t.Context(), l.lease, clientv3.WithAttachedKeys())
		if err != nil || ttl.TTL <= 0 || len(ttl.Keys) != 1 {
			t.Errorf("the lease that was kept alive: %+v, %v", ttl, err)
		}
		if _, err := c.Put(t.Context(), "/other", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("a put without permission: %v", err)
		}
	}
	t.Logf("%d keys acknowledged, %d requests interrupted", len(l.acknowledged), l.interrupted)
}

// drain waits until the writers have ended and the watch has seen all that they wrote.
func (l *load) drain() {
	l.writing.Wait()
	const end = "/app/data/end"
	must(l.t)(l.client.Put(l.t.Context(), end, ""))
	testcluster.Wait(l.t, func() string { return "the last event" }, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.watched[end] != 0
	})
}
