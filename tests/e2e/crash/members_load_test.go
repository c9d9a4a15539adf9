package crash

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	appPrefix      = "/app/"
	expiringPrefix = "/app/expiring/"
)

// change is what a revision did to a key. A delete has no value.
type change struct{ key, value string }

// strictLoad is clients that each stay with one member and tolerate no error, except during an
// outage that the test has announced.
type strictLoad struct {
	t            *testing.T
	keys, ranges int
	// awaitExpiry makes finish wait for the last short leases, instead of revoking them.
	awaitExpiry bool
	// outages is odd during an outage.
	outages atomic.Int64
	// splitsDue is how many more splits the clients may make.
	splitsDue atomic.Int64
	clients   map[string]*strictClient
	finished  []*strictClient

	mu sync.Mutex
	// acknowledged are the writes that succeeded, and watched the events, by revision.
	acknowledged, watched map[int64][]change
	// positions are the last revisions that the running watchers have seen.
	positions map[*strictClient]int64
	// floor is the highest revision that a client may have compacted.
	floor int64
	// slowest and silence are the longest request and the longest gap in a watch since pauses.
	slowest, silence time.Duration
	slowestCall      string
}

// strictClient is two writers, a watcher, a lease that is kept alive, and occasional chores.
type strictClient struct {
	*strictLoad
	name      string
	app, root *clientv3.Client
	lease     clientv3.LeaseID
	writes    [2]atomic.Int64
	// from is the first revision of the watch, and seen are its revisions. strictLoad.mu guards seen.
	from int64
	seen []int64

	stopping           atomic.Bool
	cancel             context.CancelFunc
	working, following sync.WaitGroup
}

func (l *strictLoad) key(i int) string { return fmt.Sprintf("%sdata/%06d", appPrefix, i) }

// newStrictLoad fills the ranges with keys.
func newStrictLoad(t *testing.T, root *clientv3.Client, keys, ranges int) *strictLoad {
	l := &strictLoad{
		t: t, keys: keys, ranges: ranges, clients: map[string]*strictClient{},
		acknowledged: map[int64][]change{}, watched: map[int64][]change{}, positions: map[*strictClient]int64{}, floor: 1,
	}
	for i := 1; i < ranges; i++ {
		check(t, splitRange(within(t), root, l.key(i*keys/ranges)))
	}
	for first := 0; first < keys; first += 100 {
		var changes []change
		for i := first; i < min(first+100, keys); i++ {
			changes = append(changes, change{l.key(i), fmt.Sprintf("%0256d", i)})
		}
		check(t, l.write(within(t), root, changes))
	}
	return l
}

func splitRange(ctx context.Context, root *clientv3.Client, key string) error {
	_, err := adminpb.NewAdminClient(root.ActiveConnection()).SplitRange(ctx, &adminpb.SplitRangeRequest{
		At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)},
	})
	if status.Code(err) == codes.AlreadyExists {
		return nil
	}
	return err
}

// write makes changes in one transaction, of which at least one is a put, and records them.
func (l *strictLoad) write(ctx context.Context, c *clientv3.Client, changes []change, options ...clientv3.OpOption) error {
	ops := make([]clientv3.Op, len(changes))
	for i, ch := range changes {
		if ops[i] = clientv3.OpPut(ch.key, ch.value, options...); ch.value == "" {
			ops[i] = clientv3.OpDelete(ch.key)
		}
	}
	resp, err := c.Txn(ctx).Then(ops...).Commit()
	if err != nil {
		return err
	}
	var made []change
	for i, r := range resp.Responses {
		if deleted := r.GetResponseDeleteRange(); deleted == nil || deleted.Deleted > 0 {
			made = append(made, changes[i])
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.acknowledged[resp.Header.Revision] != nil {
		return fmt.Errorf("revision %d was acknowledged twice", resp.Header.Revision)
	}
	l.acknowledged[resp.Header.Revision] = made
	return nil
}

// attach starts a client. Its watch begins in the past, so a new member must serve history too.
func (l *strictLoad) attach(name string, app, root *clientv3.Client) {
	ctx, cancel := context.WithCancel(l.t.Context())
	c := &strictClient{strictLoad: l, name: name, app: app, root: root, cancel: cancel}
	l.t.Cleanup(func() { c.working.Wait(); c.following.Wait() })
	lease, err := app.Grant(within(l.t), 20)
	check(l.t, err)
	c.lease = lease.ID
	check(l.t, l.write(within(l.t), app, []change{{appPrefix + "kept/" + name, "alive"}}, clientv3.WithLease(c.lease)))
	renewals, err := app.KeepAlive(ctx, c.lease)
	check(l.t, err)
	c.following.Go(func() {
		for range renewals {
		}
		if ctx.Err() == nil {
			l.t.Errorf("%s: the lease is no longer kept alive", name)
		}
	})
	l.mu.Lock()
	c.from, l.positions[c] = l.floor+1, l.floor
	l.mu.Unlock()
	c.following.Go(func() { c.watch(ctx) })
	for w := range c.writes {
		rng := rand.New(rand.NewPCG(uint64(len(l.clients)+len(l.finished)), uint64(w)))
		c.working.Go(func() { c.keepWriting(ctx, w, rng) })
	}
	c.working.Go(func() { c.doChores(ctx) })
	l.clients[name] = c
	l.settle()
}

// call times a request and judges its error.
func (c *strictClient) call(ctx context.Context, what string, request func(context.Context) error) bool {
	limited, cancel := context.WithTimeout(ctx, tooLong)
	defer cancel()
	began, outages := time.Now(), c.outages.Load()
	err := request(limited)
	c.mu.Lock()
	if took := time.Since(began); took > c.slowest {
		c.slowest, c.slowestCall = took, what+" on "+c.name
	}
	c.mu.Unlock()
	var etcdErr rpctypes.EtcdError
	unavailable := status.Code(err) == codes.Unavailable || errors.As(err, &etcdErr) && etcdErr.Code() == codes.Unavailable
	if excused := unavailable && (outages%2 == 1 || outages != c.outages.Load()); err != nil && ctx.Err() == nil && !excused {
		c.t.Errorf("%s: %s on %s after %v: %v", time.Now().Format(time.StampMilli), what, c.name, time.Since(began), err)
	}
	return err == nil
}

// keepWriting visits the ranges in turn. Every fourth write also deletes a key elsewhere.
func (c *strictClient) keepWriting(ctx context.Context, w int, rng *rand.Rand) {
	perRange := c.keys / c.ranges
	for i := 0; !c.stopping.Load() && ctx.Err() == nil && !c.t.Failed(); i++ {
		at := i%c.ranges*perRange + rng.IntN(perRange)
		changes := []change{{c.key(at), fmt.Sprintf("%s-%d-%d", c.name, w, i)}}
		if rng.IntN(4) == 0 {
			changes = append(changes, change{key: c.key((at + 1 + rng.IntN(c.keys-1)) % c.keys)})
		}
		if c.call(ctx, "write", func(ctx context.Context) error { return c.write(ctx, c.app, changes) }) &&
			c.call(ctx, "read", func(ctx context.Context) error { return second(c.app.Get(ctx, c.key(at))) }) {
			c.writes[w].Add(1)
		}
	}
}

// doChores grants leases that expire or are revoked, compacts and splits.
func (c *strictClient) doChores(ctx context.Context) {
	pace := time.NewTicker(200 * time.Millisecond)
	defer pace.Stop()
	for i := 0; !c.stopping.Load() && ctx.Err() == nil && !c.t.Failed(); i++ {
		var lease *clientv3.LeaseGrantResponse
		ttl := []int64{3, 600}[i%2]
		granted := c.call(ctx, "grant", func(ctx context.Context) (err error) { lease, err = c.app.Grant(ctx, ttl); return err })
		if granted {
			c.call(ctx, "leased put", func(ctx context.Context) error {
				err := c.write(ctx, c.app, []change{{fmt.Sprintf("%s%d/%s-%d", expiringPrefix, ttl, c.name, i), "leased"}}, clientv3.WithLease(lease.ID))
				if ttl == 3 {
					err = except(err, rpctypes.ErrLeaseNotFound) // a busy machine can take that long
				}
				return err
			})
		}
		for granted && ttl == 600 && ctx.Err() == nil && !c.t.Failed() {
			granted = !c.call(ctx, "revoke", func(ctx context.Context) error {
				return except(second(c.app.Revoke(ctx, lease.ID)), rpctypes.ErrLeaseNotFound) // an earlier attempt did it
			})
		}
		if revision := c.raiseFloor(); revision > 0 {
			c.call(ctx, "compaction", func(ctx context.Context) error {
				return except(second(c.root.Compact(ctx, revision)), rpctypes.ErrCompacted)
			})
		}
		if c.splitsDue.Add(-1) >= 0 {
			c.mu.Lock()
			key := c.key(int(c.positions[c]) * 7919 % c.keys)
			c.mu.Unlock()
			c.call(ctx, "split", func(ctx context.Context) error { return splitRange(ctx, c.root, key) })
		}
		<-pace.C
	}
}

// raiseFloor returns a revision to compact that no watcher needs, or 0.
func (l *strictLoad) raiseFloor() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	revision := slices.Min(slices.Collect(maps.Values(l.positions))) - 100
	if revision < l.floor+100 {
		return 0
	}
	l.floor = revision
	return revision
}

// watch compares each revision's events with what other watchers saw.
func (c *strictClient) watch(ctx context.Context) {
	last := time.Now()
	for resp := range c.app.Watch(ctx, appPrefix, clientv3.WithPrefix(), clientv3.WithRev(c.from)) {
		if resp.Err() != nil && ctx.Err() == nil {
			c.t.Errorf("watch on %s: %v", c.name, resp.Err())
		}
		c.mu.Lock()
		c.silence, last = max(c.silence, time.Since(last)), time.Now()
		for events := resp.Events; len(events) > 0; {
			revision := events[0].Kv.ModRevision
			var changes []change
			for ; len(events) > 0 && events[0].Kv.ModRevision == revision; events = events[1:] {
				changes = append(changes, change{string(events[0].Kv.Key), string(events[0].Kv.Value)})
			}
			if known := c.watched[revision]; known != nil && !slices.Equal(known, changes) {
				c.t.Errorf("revision %d is %v on %s and %v elsewhere", revision, changes, c.name, known)
			}
			c.watched[revision], c.seen, c.positions[c] = changes, append(c.seen, revision), revision
		}
		c.mu.Unlock()
	}
	if ctx.Err() == nil {
		c.t.Errorf("the watch on %s has ended", c.name)
	}
}

// await ends the test once it has failed, because the clients stop then.
func (l *strictLoad) await(what string, cond func() bool) {
	l.t.Helper()
	await(l.t, what, func() bool { return l.t.Failed() || cond() })
	if l.t.Failed() {
		l.t.FailNow()
	}
}

// settle waits until every writer has visited the ranges again, and the watchers have seen that.
func (l *strictLoad) settle() {
	l.t.Helper()
	goals := map[*atomic.Int64]int64{}
	for _, c := range l.clients {
		for w := range c.writes {
			goals[&c.writes[w]] = c.writes[w].Load() + int64(l.ranges) + 1
		}
	}
	for writes, goal := range goals {
		l.await("more writes", func() bool { return writes.Load() >= goal })
	}
	for _, c := range l.clients {
		c.catchUp()
	}
}

// catchUp waits until the watcher has seen all acknowledged writes.
func (c *strictClient) catchUp() {
	c.t.Helper()
	c.mu.Lock()
	newest := slices.Max(slices.Collect(maps.Keys(c.acknowledged)))
	c.mu.Unlock()
	c.await("the watch on "+c.name, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.positions[c] >= newest
	})
}

// pauses describes the longest waits since its last call.
func (l *strictLoad) pauses() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := fmt.Sprintf("longest request %v (%s), longest gap in a watch %v",
		l.slowest.Round(time.Millisecond), l.slowestCall, l.silence.Round(time.Millisecond))
	l.slowest, l.silence = 0, 0
	return text
}

// detach ends a client in order.
func (l *strictLoad) detach(name string) {
	l.t.Helper()
	c := l.clients[name]
	c.stopping.Store(true)
	c.working.Wait()
	check(l.t, second(c.app.KeepAliveOnce(within(l.t), c.lease)))
	c.catchUp()
	c.cancel()
	c.following.Wait()
	check(l.t, second(c.app.Revoke(within(l.t), c.lease)))
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.positions, c)
	delete(l.clients, name)
	l.finished = append(l.finished, c)
}

// finish ends all clients. Every acknowledged write must be an event, no watcher may have skipped
// or repeated a revision, and the events must add up to what each client's member stores.
func (l *strictLoad) finish() {
	t := l.t
	t.Helper()
	clients := slices.Collect(maps.Values(l.clients))
	for _, c := range clients {
		c.stopping.Store(true)
	}
	for _, c := range clients {
		c.working.Wait()
	}
	l.await("leases to end", func() bool {
		resp, err := clients[0].app.Get(t.Context(), expiringPrefix, clientv3.WithPrefix())
		check(t, err)
		if !l.awaitExpiry {
			for _, kv := range resp.Kvs {
				check(t, except(second(clients[0].app.Revoke(t.Context(), clientv3.LeaseID(kv.Lease))), rpctypes.ErrLeaseNotFound))
			}
		}
		return resp.Count == 0
	})
	check(t, l.write(within(t), clients[0].app, []change{{appPrefix + "end", "end"}}))
	for _, c := range clients {
		c.catchUp()
	}
	l.verifyEvents(slices.Concat(l.finished, clients))
	for _, c := range clients {
		l.verifyStored(c.app)
		if _, err := c.app.Put(within(t), "/other", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("a put without permission on %s: %v", c.name, err)
		}
		c.cancel()
	}
}

func (l *strictLoad) verifyEvents(clients []*strictClient) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for revision, changes := range l.acknowledged {
		if !slices.Equal(l.watched[revision], changes) {
			l.t.Fatalf("revision %d was acknowledged as %v and watched as %v", revision, changes, l.watched[revision])
		}
	}
	all := slices.Sorted(maps.Keys(l.watched))
	for _, c := range clients {
		first, _ := slices.BinarySearch(all, c.from)
		if len(c.seen) == 0 || !slices.Equal(c.seen, all[first:min(first+len(c.seen), len(all))]) {
			l.t.Errorf("the watch on %s skipped or repeated a revision", c.name)
		}
	}
	l.t.Logf("%d writes acknowledged, compacted up to revision %d", len(l.acknowledged), l.floor)
}

// verifyStored compares a member's keys with the sum of all events.
func (l *strictLoad) verifyStored(c *clientv3.Client) {
	resp, err := c.Get(within(l.t), appPrefix, clientv3.WithPrefix())
	check(l.t, err)
	l.mu.Lock()
	defer l.mu.Unlock()
	type version struct {
		value    string
		revision int64
	}
	want := map[string]version{}
	for _, revision := range slices.Sorted(maps.Keys(l.watched)) {
		for _, ch := range l.watched[revision] {
			if want[ch.key] = (version{ch.value, revision}); ch.value == "" {
				delete(want, ch.key)
			}
		}
	}
	for _, kv := range resp.Kvs {
		if got := (version{string(kv.Value), kv.ModRevision}); got != want[string(kv.Key)] {
			l.t.Fatalf("%s is %v, want %v", kv.Key, got, want[string(kv.Key)])
		}
	}
	if len(resp.Kvs) != len(want) || resp.Count != int64(len(want)) {
		l.t.Fatalf("%d keys and a count of %d, want %d", len(resp.Kvs), resp.Count, len(want))
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func second[T any](_ T, err error) error { return err }

// except returns nil for an expected error.
func except(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}
