package ingest_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const (
	none      = placementpb.FollowMode_FOLLOW_MODE_NONE
	loading   = placementpb.FollowMode_FOLLOW_MODE_LOADING
	following = placementpb.FollowMode_FOLLOW_MODE_FOLLOWING
	promoting = placementpb.FollowMode_FOLLOW_MODE_PROMOTING
	stopped   = placementpb.FollowMode_FOLLOW_MODE_STOPPED
	fenced    = placementpb.FollowMode_FOLLOW_MODE_FENCED

	unchecked = placementpb.Unchecked
)

// fixture is a test that runs as a task. It goes to the router, below the gate of the gRPC services.
type fixture struct {
	*testing.T
	ctx  context.Context
	task *background.Task
}

func run(t *testing.T, test func(f fixture)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	background.Run(ctx, func(task *background.Task) { test(fixture{t, ctx, task}) })
}

func (f fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f fixture) is(what string, err, want error) {
	f.Helper()
	if !errors.Is(err, want) {
		f.Fatalf("%s: %v, want %v", what, err, want)
	}
}

// single starts one node, whatever size the environment asks for.
func (f fixture) single(opt testcluster.Options) *testcluster.Node { return f.cluster(1, opt).Nodes[0] }

func (f fixture) cluster(nodes int, opt testcluster.Options) *testcluster.Cluster {
	configure := opt.Configure
	opt.Configure = func(c *config.Config) {
		c.HeartbeatInterval, c.ElectionTimeout = 50*time.Millisecond, 500*time.Millisecond
		if configure != nil {
			configure(c)
		}
	}
	tune := opt.Tune
	opt.Tune = func(c *node.CoreConfig) {
		c.Follow.NoTasks = true // the test is the writer
		if tune != nil {
			tune(c)
		}
	}
	return testcluster.StartCluster(f.T, nodes, opt)
}

func core(n *testcluster.Node) *node.Core { return n.Inside().Core() }

func (f fixture) read(n *testcluster.Node) *placementpb.FollowResult {
	f.Helper()
	status, err := core(n).Follow.Read(f.task)
	f.must(err)
	return status
}

// next returns the current state in another mode.
func (f fixture) next(n *testcluster.Node, mode placementpb.FollowMode) *placementpb.FollowState {
	f.Helper()
	state := &placementpb.FollowState{}
	proto.Merge(state, f.read(n).State)
	state.Mode = mode
	return state
}

func (f fixture) change(n *testcluster.Node, mode placementpb.FollowMode) *placementpb.FollowResult {
	f.Helper()
	status, err := core(n).Follow.Change(f.task, f.next(n, mode), 0)
	f.must(err)
	return status
}

func (f fixture) takeOver(n *testcluster.Node, mode placementpb.FollowMode) *ingest.Writer {
	f.Helper()
	w, _, err := core(n).Follow.TakeOver(f.task, f.next(n, mode))
	f.must(err)
	return w
}

func (f fixture) put(n *testcluster.Node, key string, lease int64) (revision int64, err error) {
	res, err := core(n).Router.Do(f.ctx, &mvcc.Request{Put: &pb.PutRequest{Key: []byte(key), Lease: lease}, Permit: unchecked})
	if err != nil {
		return 0, err
	}
	return res.Put.Header.Revision, nil
}

func (f fixture) all(n *testcluster.Node, revision int64) *pb.RangeResponse {
	f.Helper()
	res, err := core(n).Router.Range(f.ctx, unchecked, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Revision: revision})
	f.must(err)
	return res
}

func (f fixture) count(n *testcluster.Node) int64 {
	f.Helper()
	res, err := core(n).Router.Range(f.ctx, unchecked, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true})
	f.must(err)
	return res.Count
}

// same compares the keys, their count, and the hash of the whole history up to a revision.
func (f fixture) same(source, follower *testcluster.Node, revision int64) {
	f.Helper()
	want, got := f.all(source, revision), f.all(follower, revision)
	equal := func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }
	if got.Count != want.Count || !slices.EqualFunc(got.Kvs, want.Kvs, equal) {
		f.Fatalf("at revision %d the follower has %d keys and counts %d; they differ from the source's %d", revision, len(got.Kvs), got.Count, want.Count)
	}
	wantHash, err := core(source).Router.HashKV(f.ctx, unchecked, revision)
	f.must(err)
	gotHash, err := core(follower).Router.HashKV(f.ctx, unchecked, revision)
	f.must(err)
	if gotHash.Hash != wantHash.Hash {
		f.Fatalf("hash at revision %d: %+v, the source has %+v", revision, gotHash, wantHash)
	}
}

// history is the events of a source, by revision.
type history [][]*mvccpb.Event

func (h history) last() int64 { return int64(len(h) - 1) }

func (f fixture) historyOf(n *testcluster.Node) history {
	f.Helper()
	h := make(history, f.all(n, 0).Header.Revision+1)
	ctx, cancel := context.WithCancel(f.ctx)
	defer cancel()
	for res := range n.Client().Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(1), clientv3.WithFragment()) {
		f.must(res.Err())
		for _, e := range res.Events {
			h[e.Kv.ModRevision] = append(h[e.Kv.ModRevision], e)
		}
		if h[h.last()] != nil {
			return h
		}
	}
	f.Fatal("the watch ended early")
	return nil
}

// apply applies the history up to a revision, in calls of at most so many revisions.
func (f fixture) apply(w *ingest.Writer, h history, through, perCall int64) {
	f.Helper()
	for w.Revision() < through {
		to := min(w.Revision()+perCall, through)
		f.must(w.Apply(f.task, slices.Concat(h[w.Revision()+1:to+1]...), to))
	}
}

// source returns a node with a seeded history of puts, deletes, transactions and leases on the keys
// k00 to k39. Leases 1 to 3 live at the end.
func (f fixture) source(writes int) (*testcluster.Node, history) {
	f.Helper()
	n := f.single(testcluster.Options{})
	c, rng := n.Client(), rand.New(rand.NewPCG(1, 2))
	grant := func(id int64) {
		_, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(f.ctx, &pb.LeaseGrantRequest{ID: id, TTL: 1000})
		f.must(err)
	}
	grant(1)
	grant(2)
	grant(3)
	put := func(i int) clientv3.Op {
		value := fmt.Sprintf("%*d", []int{1, 1, 5000}[rng.IntN(3)], rng.Int())
		return clientv3.OpPut(fmt.Sprintf("k%02d", i%40), value, clientv3.WithLease(clientv3.LeaseID(rng.IntN(4))))
	}
	for range writes {
		var err error
		switch i := rng.IntN(40); rng.IntN(12) {
		case 0:
			_, err = c.Delete(f.ctx, fmt.Sprintf("k%02d", i), clientv3.WithRange(fmt.Sprintf("k%02d", i+12)))
		case 1:
			_, err = c.Revoke(f.ctx, 3)
			grant(3)
		case 2, 3, 4:
			_, err = c.Txn(f.ctx).Then(put(i+20), put(i), clientv3.OpDelete(fmt.Sprintf("k%02d", (i+7)%40))).Commit()
		default:
			_, err = c.Do(f.ctx, put(i))
		}
		f.must(err)
	}
	return n, f.historyOf(n)
}

func putEvent(key string, created, revision, version, lease int64) *mvccpb.Event {
	return &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte(key), CreateRevision: created, ModRevision: revision, Version: version, Lease: lease}}
}

func deleteEvent(key string, revision int64) *mvccpb.Event {
	return &mvccpb.Event{Type: mvccpb.DELETE, Kv: &mvccpb.KeyValue{Key: []byte(key), ModRevision: revision}}
}

func events(all ...*mvccpb.Event) []*mvccpb.Event { return all }

func (f fixture) grant(n *testcluster.Node, lease, ttl int64) error {
	_, _, err := core(n).Router.GrantLease(f.ctx, "", 0, lease, ttl)
	return err
}

func (f fixture) revoke(n *testcluster.Node, lease int64) error {
	_, err := core(n).Router.RevokeLease(f.ctx, unchecked, lease, nil)
	return err
}
