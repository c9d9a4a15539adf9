package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// How kube-apiserver uses etcd: every object is a key, written only if its mod revision is
// the one that was read; lists come in pages of one revision; each server has a cache of all
// objects, which a list begins and a watch keeps, and asks for progress to know how new it is.
const (
	podPrefix   = "/registry/pods/"
	eventPrefix = "/registry/events/"
	podCount    = 40
	podBytes    = 10 << 10
	pageSize    = 7
)

// object is an object as a cache has it.
type object struct {
	modRevision int64
	value       string
}

// apiserver is one kube-apiserver: a cache of the pods.
type apiserver struct {
	c *clientv3.Client

	mu      sync.Mutex
	objects map[string]object
	// at is the revision up to which the cache has everything; lists counts its beginnings.
	at    int64
	lists int
}

// list returns all objects below a prefix at one revision, in pages. What was compacted
// meanwhile is listed anew, as 410 Gone has clients do.
func list(ctx context.Context, c *clientv3.Client, prefix string) (objects map[string]object, rev int64, err error) {
again:
	objects, rev = map[string]object{}, 0
	for key, more := prefix, true; more; {
		resp, err := c.Get(ctx, key, clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix)), clientv3.WithLimit(pageSize), clientv3.WithRev(rev))
		if errors.Is(err, rpctypes.ErrCompacted) {
			goto again
		}
		if err != nil {
			return nil, 0, err
		}
		if rev == 0 {
			rev = resp.Header.Revision
		}
		if left := resp.Count - int64(len(resp.Kvs)); left > 0 != resp.More {
			return nil, 0, fmt.Errorf("%d of %d keys, more: %v", len(resp.Kvs), resp.Count, resp.More)
		}
		for _, kv := range resp.Kvs {
			objects[string(kv.Key)] = object{kv.ModRevision, string(kv.Value)}
			key = string(kv.Key) + "\x00"
		}
		more = resp.More
	}
	return objects, rev, nil
}

// run keeps the cache until ctx ends.
func (a *apiserver) run(ctx context.Context) error {
	for ctx.Err() == nil {
		objects, rev, err := list(ctx, a.c, podPrefix)
		if err != nil {
			return err
		}
		a.mu.Lock()
		a.objects, a.at = objects, rev
		a.lists++
		a.mu.Unlock()
		if err := a.follow(ctx, rev); err != nil {
			return err
		}
	}
	return nil
}

// follow watches from a list on. It returns when the watch was compacted away, or ctx ends.
func (a *apiserver) follow(ctx context.Context, rev int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ctx = clientv3.WithRequireLeader(ctx)
	watch := a.c.Watch(ctx, podPrefix, clientv3.WithPrefix(), clientv3.WithRev(rev+1), clientv3.WithPrevKV(), clientv3.WithProgressNotify())
	go func() {
		for t := time.NewTicker(100 * time.Millisecond); ; {
			select {
			case <-t.C:
				_ = a.c.RequestProgress(ctx) // another comes
			case <-ctx.Done():
				t.Stop()
				return
			}
		}
	}()
	for resp := range watch {
		if errors.Is(resp.Err(), rpctypes.ErrCompacted) || ctx.Err() != nil {
			return nil
		}
		if err := resp.Err(); err != nil && !errors.Is(err, rpctypes.ErrNoLeader) {
			return err
		}
		if err := a.take(resp); err != nil {
			return err
		}
	}
	return nil
}

// take brings the cache up to date, and refuses what does not fit to it.
func (a *apiserver) take(resp clientv3.WatchResponse) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, e := range resp.Events {
		key, had := string(e.Kv.Key), a.objects[string(e.Kv.Key)]
		if e.Kv.ModRevision <= a.at {
			return fmt.Errorf("%s of revision %d comes after %d was complete", key, e.Kv.ModRevision, a.at)
		}
		// An event of a change without what was before fails in kube-apiserver, too.
		if !e.IsCreate() && (e.PrevKv == nil || e.PrevKv.ModRevision != had.modRevision) || e.IsCreate() && had.modRevision != 0 {
			return fmt.Errorf("%v of %s at %d does not follow %+v, but %v", e.Type, key, e.Kv.ModRevision, had.modRevision, e.PrevKv.GetModRevision())
		}
		if e.Type == mvccpb.Event_DELETE {
			delete(a.objects, key)
		} else {
			a.objects[key] = object{e.Kv.ModRevision, string(e.Kv.Value)}
		}
	}
	if len(resp.Events) > 0 {
		a.at = resp.Events[len(resp.Events)-1].Kv.ModRevision
	} else if resp.IsProgressNotify() {
		a.at = max(a.at, resp.Header.Revision)
	}
	return nil
}

func (a *apiserver) object(key string) object {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.objects[key]
}

// controller creates, updates and deletes pods by what a cache shows, and reads them again
// after a conflict. based notes each state that a write was based on: two on one are a lost
// update.
func (a *apiserver) controller(ctx context.Context, rng *rand.Rand, based *sync.Map, writes *atomic.Int64) error {
	for n := 0; ctx.Err() == nil; n++ {
		key := fmt.Sprintf("%s%02d", podPrefix, rng.IntN(podCount))
		old := a.object(key)
		for {
			op := clientv3.OpPut(key, fmt.Sprint(n, strings.Repeat("v", podBytes)))
			if old.modRevision != 0 && rng.IntN(5) == 0 {
				op = clientv3.OpDelete(key)
			}
			txn := a.c.Txn(context.Background()).If(clientv3.Compare(clientv3.ModRevision(key), "=", old.modRevision)).Then(op)
			resp, err := txn.Else(clientv3.OpGet(key)).Commit()
			if unknown(err) {
				break // somebody else will see whether it was done
			}
			if err != nil {
				return err
			}
			if resp.Succeeded {
				writes.Add(1)
				if _, twice := based.LoadOrStore(fmt.Sprint(key, old.modRevision), true); twice && old.modRevision != 0 {
					return fmt.Errorf("two writes of %s were based on revision %d", key, old.modRevision)
				}
				break
			}
			old = object{}
			if kvs := resp.Responses[0].GetResponseRange().Kvs; len(kvs) > 0 {
				old = object{kvs[0].ModRevision, string(kvs[0].Value)}
			}
		}
	}
	return nil
}

// unknown says that a write may have been done.
func unknown(err error) bool {
	return errors.Is(err, rpctypes.ErrTimeoutDueToLeaderFail) || errors.Is(err, rpctypes.ErrTimeout)
}

// TestKubernetes runs two such servers with controllers on a cluster whose ranges are split,
// whose revisions are compacted and whose leading node is stopped under them.
func TestKubernetes(t *testing.T) {
	t.Parallel()
	c := testcluster.StartCluster(t, 3, testcluster.Options{Splits: []string{eventPrefix, podPrefix}})
	leaves := c.Leader()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var controllers, caches sync.WaitGroup
	var based sync.Map
	var writes atomic.Int64
	working, rest := context.WithCancel(ctx)
	defer rest()
	var servers []*apiserver
	var stays *testcluster.Node
	failed := func(what string, err error) {
		if err != nil && ctx.Err() == nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	for i, n := range c.Nodes {
		if n == leaves {
			continue
		}
		stays = n
		a := &apiserver{c: n.Client()}
		servers = append(servers, a)
		caches.Go(func() { failed("cache", a.run(ctx)) })
		for j := range 3 {
			rng := rand.New(rand.NewPCG(uint64(i), uint64(j)))
			controllers.Go(func() { failed("controller", a.controller(working, rng, &based, &writes)) })
		}
	}
	reach := func(n int64) {
		testcluster.Wait(t, func() string { return fmt.Sprintf("%d writes: there are %d", n, writes.Load()) }, func() bool { return writes.Load() >= n || t.Failed() })
	}
	// Events of the cluster share a lease.
	client := servers[0].c
	lease, err := client.Grant(t.Context(), 3600)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 50 {
		if _, err := client.Put(t.Context(), fmt.Sprintf("%s%02d", eventPrefix, i), strings.Repeat("e", 1<<10), clientv3.WithLease(lease.ID)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 6 {
		// Without new writes, this round would compact the same revision as the last.
		reach(writes.Load() + 50)
		stays.Split(fmt.Sprintf("%s%02d", podPrefix, 5*(i+1)))
		if _, rev, err := list(t.Context(), client, eventPrefix); err != nil {
			t.Fatal(err)
		} else if _, err := client.Compact(t.Context(), rev-20); err != nil {
			t.Fatal(err)
		}
		if i == 3 {
			leaves.Close()
		}
	}
	reach(writes.Load() + 100)
	rest()
	controllers.Wait()
	if _, err := client.Revoke(t.Context(), lease.ID); err != nil {
		t.Fatal(err)
	}
	if left, _, err := list(t.Context(), client, eventPrefix); err != nil || len(left) > 0 {
		t.Errorf("%d events are left after the end of their lease, %v", len(left), err)
	}
	want, rev, err := list(t.Context(), client, podPrefix)
	if err != nil {
		t.Fatal(err)
	}
	for i, a := range servers {
		testcluster.Wait(t, func() string { return fmt.Sprintf("revision %d in cache %d", rev, i) }, func() bool {
			a.mu.Lock()
			defer a.mu.Unlock()
			return a.at >= rev || t.Failed()
		})
		a.mu.Lock()
		if !maps.Equal(a.objects, want) {
			t.Errorf("cache %d has %d objects, and not those of the list of %d", i, len(a.objects), len(want))
		}
		t.Logf("cache %d was listed %d times", i, a.lists)
		a.mu.Unlock()
	}
	stop()
	caches.Wait()
	t.Logf("%d writes", writes.Load())
}
