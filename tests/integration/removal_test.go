package integration

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// removeFollower removes a member that is not the sequencer, and returns when it has noticed.
func removeFollower(e *elastic) *testcluster.Node {
	e.t.Helper()
	follower := e.Nodes[1]
	if follower == e.Leader() {
		follower = e.Nodes[2]
	}
	e.remove(idOf(follower))
	testcluster.Wait(e.t, func() string { return "the end of the removed node" }, func() bool { return len(follower.Inside().Err()) > 0 })
	return follower
}

// `kubeadm reset` empties the data directory as soon as `member remove` returns.
func TestRemovedNodeStopsWithoutItsFiles(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{})
	writeEverywhere(t, e.via, "v")
	removed := removeFollower(e)
	files := func() []string {
		names, _ := filepath.Glob(filepath.Join(removed.Dir(), "*")) // the pattern is valid
		return names
	}
	for _, name := range files() {
		if err := os.RemoveAll(name); err != nil {
			t.Fatal(err)
		}
	}
	if err := removed.Inside().Close(t.Context()); !errors.As(err, new(membership.RemovedError)) {
		t.Errorf("the removed node ends with %v", err)
	}
	if left := files(); len(left) > 0 {
		t.Errorf("files after the wipe: %v", left)
	}
}

func TestCallsInFlightEndWithTheRemovedNode(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{TuneServer: func(c *proxy.Config) { c.RequestTimeout = time.Hour }})
	removed := removeFollower(e)
	conn, core := removed.Client().ActiveConnection(), removed.Inside().Core()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	ended := make(chan error, 2)
	go func() { ended <- second(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")})) }()
	go func() { ended <- second(pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k")})) }()
	testcluster.Wait(t, func() string { return "the calls" }, func() bool { return int(core.Router.Pending())+len(ended) >= cap(ended) })
	removed.Abandon()
	for range cap(ended) {
		if err := <-ended; !errors.Is(err, rpctypes.ErrGRPCStopped) {
			t.Errorf("a call ends with %v", err)
		}
	}
}

func TestLearnerIsPromotedRightAfterItsStart(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 1, testcluster.Options{TuneServer: func(c *proxy.Config) { c.RequestTimeout = 3 * time.Minute }})
	writeEverywhere(t, e.via, "v")
	for voters := 2; voters <= 3; voters++ {
		must(t)(e.via.MemberPromote(t.Context(), idOf(e.add(true))))
		e.wantReplicas(voters, 0)
	}
}
