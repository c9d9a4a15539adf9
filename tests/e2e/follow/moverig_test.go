package follow

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// arrival is a cluster with the empty tenant "a", into which a source moves. Its users are a, and the read-only reader.
type arrival struct {
	rig
	cluster *testcluster.Cluster
	// root and user are clients of one node.
	root, user *clientv3.Client
	admin      adminpb.TenantMovesClient
}

var tenantA = &adminpb.MoveRequest{Name: "a"}

// arrival starts that cluster. hooks may be nil.
func (r rig) arrival(nodes int, h *hooks, settings ...func(*config.Config)) *arrival {
	a := &arrival{rig: r, cluster: testcluster.StartCluster(r, nodes, testcluster.Options{
		Splits: []string{"a/k/3"},
		Configure: func(c *config.Config) {
			c.BcryptCost, c.ElectionTimeout = 4, 2*time.Second
			for _, set := range settings {
				set(c)
			}
		},
		Tune: func(c *node.CoreConfig) {
			if h != nil {
				c.Follow.Dial = h.around(c.Follow.Dial)
			}
		},
	})}
	for _, n := range a.cluster.Nodes {
		r.await("the newest cluster version", func() bool { return n.Inside().Core().Version.Current() == placementpb.MaxVersion })
	}
	r.enableUsers(a.cluster.Nodes[0].Client(), "a", "reader")
	a.use(a.cluster.Nodes[0])
	r.must(adminpb.NewTenantsClient(a.root.ActiveConnection()).CreateTenant(r.ctx, &adminpb.CreateTenantRequest{
		Name: "a", Prefix: []byte("a/"), Users: []string{"a"}, ReadOnlyUsers: []string{"reader"},
	}))
	return a
}

// enableUsers turns authentication on, with root and other users.
func (r rig) enableUsers(c *clientv3.Client, users ...string) {
	for _, user := range append(users, "root") {
		r.must(c.UserAdd(r.ctx, user, "secret"))
	}
	r.must(c.UserGrantRole(r.ctx, "root", "root"))
	r.must(c.AuthEnable(r.ctx))
}

func (a *arrival) as(user, endpoint string) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Username: user, Password: "secret", Context: a.ctx, Logger: zap.NewNop()})
	a.must(c, err)
	a.Cleanup(func() { _ = c.Close() }) // It returns the context's error.
	return c
}

func (a *arrival) use(n *testcluster.Node) {
	a.root, a.user = a.as("root", n.Inside().ClientAddr()), a.as("a", n.Inside().ClientAddr())
	a.admin = adminpb.NewTenantMovesClient(a.root.ActiveConnection())
}

// leader returns the sequencer's node, and moves the clients to another.
func (a *arrival) leader() (leader *testcluster.Node) {
	a.await("a leader", func() bool { leader = a.cluster.Leader(); return leader != nil })
	a.use(a.cluster.Nodes[(slices.Index(a.cluster.Nodes, leader)+1)%len(a.cluster.Nodes)])
	return leader
}

func (a *arrival) start(source *adminpb.FollowSource, forward bool) error {
	_, err := a.admin.StartMove(a.ctx, &adminpb.MoveRequest{Name: "a", Start: &adminpb.StartFollowingRequest{Source: source, Forward: forward}})
	return err
}

func (a *arrival) awaitStatus(what string, done func(*adminpb.FollowStatus) bool) (st *adminpb.FollowStatus) {
	a.Helper()
	var err error
	testcluster.Wait(a, func() string { return fmt.Sprintf("%s; the status is %v, %v", what, st, err) }, func() bool {
		st, err = a.admin.GetMoveStatus(a.ctx, tenantA)
		return err == nil && done(st)
	})
	return st
}

func (a *arrival) awaitRevision(revision int64) {
	a.Helper()
	a.awaitStatus("a copy without errors", func(st *adminpb.FollowStatus) bool {
		return st.Phase == phaseFollowing && st.Error == "" && st.Load == nil && st.Revision >= revision
	})
}

func (a *arrival) awaitError(phase adminpb.FollowPhase, text string) {
	a.Helper()
	a.awaitStatus(text, func(st *adminpb.FollowStatus) bool { return st.Phase == phase && strings.Contains(st.Error, text) })
}

func (a *arrival) beginPromotion() {
	a.Helper()
	a.awaitRevision(0)
	a.must(a.admin.PromoteMove(a.ctx, &adminpb.MoveRequest{Name: "a", Promote: despiteClients}))
}

func (a *arrival) wantOutcome(step adminpb.FollowPromotion_Step) *adminpb.FollowPromotion {
	a.Helper()
	p := a.awaitStatus("the end of the promotion", func(st *adminpb.FollowStatus) bool {
		return st.Promotion.GetEndedUnixMs() != 0 && !st.Promotion.FenceRemains
	}).Promotion
	if p.Step != step {
		a.Fatalf("the promotion is %v, want %v", p, step)
	}
	return p
}

func (a *arrival) promote() *adminpb.FollowPromotion {
	a.Helper()
	a.beginPromotion()
	return a.wantOutcome(adminpb.FollowPromotion_STEP_DONE)
}

func (a *arrival) wantClosed() {
	a.Helper()
	_, err := a.user.Put(a.ctx, "k", "")
	a.wantError(err, codes.FailedPrecondition, "closed")
}

// wantMoved requires that the tenant has begun with the fenced source's keys and leases, and is the only writer.
func (a *arrival) wantMoved(source *clientv3.Client, p *adminpb.FollowPromotion) {
	a.Helper()
	keys := func(c *clientv3.Client, revision int64) (all []string) {
		resp, err := c.Get(asFollower(a.ctx), "", clientv3.WithPrefix(), clientv3.WithRev(revision))
		a.must(resp, err)
		for _, kv := range resp.Kvs {
			all = append(all, fmt.Sprintf("%s=%s %d %d %d %d", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease))
		}
		return all
	}
	if got, want := keys(a.user, p.BumpedTo), keys(source, 0); !slices.Equal(got, want) || p.BumpedTo <= p.Revision {
		a.Errorf("after %v the tenant has %q, want %q", p, got, want)
	}
	if got, want := a.leases(a.user), a.leases(source); !maps.Equal(got, want) {
		a.Errorf("the tenant has the leases %v, want %v", got, want)
	}
	a.wantWritable(source, false)
	a.wantWritable(a.user, true)
}

// counter is clients that raise one key by compare-and-swap. None of their requests may fail.
type counter struct {
	rig
	raised atomic.Int64
	stop   func()
}

func (r rig) count(clients ...*clientv3.Client) *counter {
	stopped, stop := context.WithCancel(r.ctx)
	var running sync.WaitGroup
	n := &counter{rig: r, stop: func() { stop(); running.Wait() }}
	r.Cleanup(n.stop)
	r.must(clients[0].Put(r.ctx, "counter", "0"))
	for _, c := range clients {
		running.Go(func() {
			var seen int64
			for tick := time.Tick(5 * time.Millisecond); stopped.Err() == nil; <-tick {
				if err := n.raise(c, &seen); err != nil {
					r.Errorf("the counter: %v", err)
					return
				}
			}
		})
	}
	return n
}

func (n *counter) raise(c *clientv3.Client, seen *int64) error {
	acknowledged := n.raised.Load()
	got, err := c.Get(n.ctx, "counter")
	if err != nil {
		return err
	}
	value, _ := strconv.ParseInt(string(got.Kvs[0].Value), 10, 64)
	if value < acknowledged || got.Header.Revision < *seen {
		return fmt.Errorf("read %d at revision %d, after %d at %d", value, got.Header.Revision, acknowledged, *seen)
	}
	resp, err := c.Txn(n.ctx).If(clientv3.Compare(clientv3.ModRevision("counter"), "=", got.Kvs[0].ModRevision)).
		Then(clientv3.OpPut("counter", fmt.Sprint(value+1))).Commit()
	if err != nil {
		return err
	}
	if *seen = resp.Header.Revision; resp.Succeeded {
		n.raised.Add(1)
	}
	_, err = c.Get(n.ctx, "counter", clientv3.WithSerializable())
	return err
}

func (n *counter) awaitMore() {
	n.Helper()
	wanted := n.raised.Load() + 10
	n.await("the counter", func() bool { return n.raised.Load() >= wanted || n.Failed() })
}

// wantAll requires that a watcher of the stopped counter gets each value once.
func (n *counter) wantAll(watcher clientv3.WatchChan) {
	n.Helper()
	for next := int64(0); next <= n.raised.Load(); {
		for _, e := range n.nextOf(watcher).Events {
			if string(e.Kv.Value) != fmt.Sprint(next) || e.Kv.Version != next+1 || next > 0 && string(e.PrevKv.GetValue()) != fmt.Sprint(next-1) {
				n.Fatalf("got %v in place of value %d", e, next)
			}
			next++
		}
	}
}

// nextOf returns a watcher's next response, which may say that it is compacted.
func (r rig) nextOf(watcher clientv3.WatchChan) clientv3.WatchResponse {
	r.Helper()
	select {
	case resp, ok := <-watcher:
		if !ok || resp.Err() != nil && resp.CompactRevision == 0 {
			r.Fatalf("the watch has ended: %v", resp.Err())
		}
		return resp
	case <-time.After(time.Minute):
		r.Fatal("the watcher got nothing")
		return clientv3.WatchResponse{}
	}
}

// nextEvents skips progress notifications.
func (r rig) nextEvents(watcher clientv3.WatchChan) []*clientv3.Event {
	r.Helper()
	for {
		if resp := r.nextOf(watcher); !resp.IsProgressNotify() {
			r.must(nil, resp.Err())
			return resp.Events
		}
	}
}

// watching returns a watcher that has been created.
func (r rig) watching(c *clientv3.Client, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	r.Helper()
	watcher := c.Watch(r.ctx, key, append(opts, clientv3.WithCreatedNotify())...)
	r.nextOf(watcher)
	return watcher
}
