package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// elastic is a cluster whose members a test changes, through the node that via names.
type elastic struct {
	*testcluster.Cluster
	t   *testing.T
	via *clientv3.Client
}

var elasticSplits = []string{"k2", "k4", "k6"}

func startElastic(t *testing.T, nodes int, opt testcluster.Options) *elastic {
	t.Helper()
	opt.Splits = elasticSplits
	e := &elastic{Cluster: testcluster.StartCluster(t, nodes, opt), t: t}
	e.via = e.Nodes[0].Client()
	return e
}

func idOf(n *testcluster.Node) uint64 { return n.Inside().Core().NodeID }

// retry repeats a member call while it fails with an error that says "not yet".
func (e *elastic) retry(what string, notYet error, call func() error) {
	e.t.Helper()
	var err error
	testcluster.Wait(e.t, func() string { return fmt.Sprintf("%s: %v", what, err) }, func() bool {
		err = call()
		return !errors.Is(err, notYet)
	})
	if err != nil {
		e.t.Fatalf("%s: %v", what, err)
	}
}

// add adds and starts a member.
func (e *elastic) add(learner bool) *testcluster.Node {
	e.t.Helper()
	add := e.via.MemberAdd
	if learner {
		add = e.via.MemberAddAsLearner
	}
	e.retry("add", rpctypes.ErrUnhealthy, func() error { return second(add(e.t.Context(), []string{e.PeerURL(len(e.Nodes))})) })
	n := e.NewJoiner()
	n.Restart()
	return n
}

// grow adds a learner and promotes it.
func (e *elastic) grow() *testcluster.Node {
	e.t.Helper()
	n := e.add(true)
	e.retry("promote", rpctypes.ErrMemberLearnerNotReady, func() error { return second(e.via.MemberPromote(e.t.Context(), idOf(n))) })
	// As in etcd, the member applies its own promotion a moment after the one that has answered.
	testcluster.Wait(e.t, func() string { return "a promoted member to know it" }, func() bool { return !n.Inside().Core().Members.IsLearner() })
	return n
}

func (e *elastic) remove(id uint64) {
	e.t.Helper()
	var resp *clientv3.MemberRemoveResponse
	e.retry("remove", rpctypes.ErrUnhealthy, func() (err error) {
		resp, err = e.via.MemberRemove(e.t.Context(), id)
		return err
	})
	if len(resp.Members) == 0 || slices.ContainsFunc(resp.Members, func(m *pb.Member) bool { return m.ID == id }) {
		e.t.Fatalf("members after the removal of %x: %v", id, resp.Members)
	}
}

// retire removes a running member, waits until it has noticed, and wipes its disk.
func (e *elastic) retire(n *testcluster.Node) {
	e.t.Helper()
	e.remove(idOf(n))
	if err := deadline.Receive(e.t, n.Inside().Err()); !errors.As(err, new(membership.RemovedError)) {
		e.t.Fatalf("a removed node ends with %v", err)
	}
	n.Abandon()
	n.Lose()
}

func (e *elastic) jobs() []*adminpb.JobInfo {
	e.t.Helper()
	resp, err := adminpb.NewAdminClient(e.via.ActiveConnection()).ListJobs(e.t.Context(), &adminpb.ListJobsRequest{})
	if err != nil {
		e.t.Fatal(err)
	}
	return resp.Jobs
}

func (e *elastic) awaitJobs() {
	e.t.Helper()
	testcluster.Wait(e.t, func() string { return fmt.Sprint("the end of ", e.jobs()) }, func() bool { return len(e.jobs()) == 0 })
}

// wantReplicas checks how many voters and learners every range has.
func (e *elastic) wantReplicas(voters, learners int) {
	e.t.Helper()
	resp, err := adminpb.NewAdminClient(e.via.ActiveConnection()).ListRanges(e.t.Context(), &adminpb.ListRangesRequest{})
	if err != nil {
		e.t.Fatal(err)
	}
	for _, r := range resp.Ranges {
		if v, l := r.Desc.ReplicaIDs(); len(v) != voters || len(l) != learners {
			e.t.Fatalf("want %d voters and %d learners: %v", voters, learners, r.Desc)
		}
	}
}

// writeEverywhere writes a key in each range, and reads all of them back.
func writeEverywhere(t *testing.T, c *clientv3.Client, value string) {
	t.Helper()
	for _, key := range append([]string{"k0"}, elasticSplits...) {
		// A write may meet a leader that has just been killed.
		var err error
		testcluster.Wait(t, func() string { return fmt.Sprintf("put %s: %v", key, err) }, func() bool {
			_, err = c.Put(t.Context(), key+"-probe", value)
			return err == nil
		})
		got, err := c.Get(t.Context(), key+"-probe")
		if err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value {
			t.Fatalf("get %s: %v, %v", key, got, err)
		}
	}
}

// steadyLoad writes to all ranges and watches them through one node. The returned function
// ends it, and checks that no write failed and that the watch showed each once, in order.
func steadyLoad(t *testing.T, n *testcluster.Node) (finish func()) {
	t.Helper()
	c := n.Client()
	first, err := c.Get(t.Context(), "k")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	events := c.Watch(clientv3.WithRequireLeader(ctx), "k", clientv3.WithPrefix(), clientv3.WithRev(first.Header.Revision+1))
	stop := make(chan struct{})
	var written []int64
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; ; i++ {
			resp, err := c.Put(ctx, fmt.Sprintf("k%d/%d", i%8, i%100), "v")
			if err != nil {
				t.Errorf("put %d: %v", i, err)
				return
			}
			written = append(written, resp.Header.Revision)
			select {
			case <-stop:
				return
			default:
			}
		}
	})
	finish = sync.OnceFunc(func() {
		defer cancel()
		close(stop)
		writer.Wait()
		var seen []int64
		for len(seen) < len(written) && !t.Failed() {
			resp, open := deadline.ReceiveOK(t, events)
			if !open || resp.Err() != nil {
				t.Errorf("the watch ended after %d of %d events: %v", len(seen), len(written), resp.Err())
			}
			for _, ev := range resp.Events {
				seen = append(seen, ev.Kv.ModRevision)
			}
		}
		if !slices.Equal(seen, written) {
			t.Errorf("%d events do not match %d writes", len(seen), len(written))
		}
	})
	t.Cleanup(func() { cancel(); writer.Wait() })
	return finish
}
