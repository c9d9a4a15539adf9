package integration

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestClusterGrowsToSevenAndShrinksToAJoinerWithoutClientErrors(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	e := startElastic(t, 1, testcluster.Options{})
	finish := steadyLoad(t, e.Nodes[0])
	for members := 2; members <= 7; members++ {
		e.grow()
		e.wantReplicas(min(members, 5), 0)
	}
	finish()

	// The last node holds no range yet, and ends with all of them.
	last := e.Nodes[6]
	e.via = last.Client()
	finish = steadyLoad(t, last)
	for i, n := range e.Nodes[:6] {
		e.retire(n)
		e.wantReplicas(min(6-i, 5), 0)
	}
	finish()
	before, err := e.via.Get(t.Context(), "k", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	last.Kill()
	last.Restart()
	after, err := e.via.Get(t.Context(), "k", clientv3.WithPrefix())
	if err != nil || after.Count == 0 || fmt.Sprint(after.Kvs) != fmt.Sprint(before.Kvs) {
		t.Fatalf("%d keys before the restart, then %d: %v", before.Count, after.Count, err)
	}
	writeEverywhere(t, e.via, "alone")
}

func TestFiveMembersSurviveAnyTwoFailures(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 5, testcluster.Options{})
	e.wantReplicas(5, 0)
	ids := []uint64{idOf(e.Nodes[3]), idOf(e.Nodes[4])}
	e.Nodes[3].Kill()
	e.Nodes[4].Kill()
	writeEverywhere(t, e.via, "two are down")
	for _, id := range ids {
		e.remove(id)
	}
	e.wantReplicas(3, 0)
	e.Nodes[2].Kill()
	writeEverywhere(t, e.via, "one of the rest is down")
}

func TestDeadMemberIsReplaced(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{})
	writeEverywhere(t, e.via, "before")
	dead := e.Nodes[2]
	id := idOf(dead)
	dead.Kill()
	e.remove(id)
	fresh := e.add(false)
	e.awaitJobs()
	e.wantReplicas(3, 0)

	if err := dead.TryRestart(); !errors.As(err, new(membership.RemovedError)) {
		t.Errorf("the removed node returns: %v", err)
	}
	e.Nodes[1].Kill()
	writeEverywhere(t, fresh.Client(), "after")

	fresh.Kill()
	fresh.Lose()
	if err := fresh.TryRestart(); !errors.As(err, new(membership.BootstrappedError)) {
		t.Errorf("the wiped node returns: %v", err)
	}
	if _, err := os.Stat(fresh.Dir()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the refused node made a data directory: %v", err)
	}
}

// A success of MemberPromote means that the new votes count at once.
func TestPromotedMemberCountsAtOnce(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 2, testcluster.Options{})
	promoted := e.grow()
	e.Nodes[0].Kill()
	writeEverywhere(t, promoted.Client(), "v")
}

func TestMemberRemovesItself(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 2, testcluster.Options{})
	leader := e.Leader()
	e.via = leader.Client()
	e.retire(leader)
	for _, n := range e.Nodes {
		if n != leader {
			writeEverywhere(t, n.Client(), "v")
		}
	}
}

func TestMemberFindsItsClusterAfterAllThatItKnewAreGone(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	e := startElastic(t, 3, testcluster.Options{})
	absent := e.Nodes[2]
	absent.Close()
	// The strict check would refuse to grow a cluster with a member down.
	for _, n := range e.Nodes[:2] {
		n.Close()
		n.Reconfigure(func(c *config.Config) { c.NoStrictReconfigCheck = true })
	}
	e.Each(func(n *testcluster.Node) {
		if n != absent {
			n.Restart()
		}
	})
	e.grow()
	e.via = e.grow().Client()
	e.retire(e.Nodes[0])
	e.retire(e.Nodes[1])

	absent.Restart()
	e.Nodes[3].Kill()
	writeEverywhere(t, absent.Client(), "v")
}

func TestThreeReplicasStayThree(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{Configure: func(c *config.Config) { c.Replicas = 3 }})
	spare := e.grow()
	e.wantReplicas(3, 0)
	e.via = spare.Client()
	finish := steadyLoad(t, spare)
	e.retire(e.Nodes[0])
	finish()
	e.wantReplicas(3, 0)
	e.Nodes[1].Kill()
	writeEverywhere(t, e.via, "v")
}

func TestRemovalFinishesAfterAllNodesCrash(t *testing.T) {
	t.Parallel()
	// Snapshots are too slow to finish, so the removal waits for its replacement.
	e := startElastic(t, 4, testcluster.Options{Configure: func(c *config.Config) { c.Replicas, c.SnapshotRateBytes = 3, 1 }})
	writeEverywhere(t, e.via, "before")
	var leaving *testcluster.Node
	for _, n := range e.Nodes {
		if n.Inside().Core().Router.Directory().ByID(1).HasVoterOn(idOf(n)) {
			leaving = n
		} else {
			e.via = n.Client()
		}
	}
	id := idOf(leaving)
	abandoned := leaving.Client()
	go func() {
		for err := error(rpctypes.ErrUnhealthy); errors.Is(err, rpctypes.ErrUnhealthy); {
			_, err = abandoned.MemberRemove(t.Context(), id)
		}
	}()
	testcluster.Wait(t, func() string { return fmt.Sprint("a removal among ", e.jobs()) }, func() bool {
		return strings.Contains(fmt.Sprint(e.jobs()), "remove")
	})
	_ = abandoned.Close() // ends the call
	e.Each(func(n *testcluster.Node) { n.Kill() })
	e.Each(func(n *testcluster.Node) {
		if n != leaving {
			n.Reconfigure(func(c *config.Config) { c.SnapshotRateBytes = 0 })
			n.Restart()
		}
	})
	e.awaitJobs()
	e.wantReplicas(3, 0)
	if list, err := e.via.MemberList(t.Context()); err != nil || len(list.Members) != 3 {
		t.Fatalf("members after the removal: %v, %v", list, err)
	}
}

func TestLearnerServesOnlyStatusAndSerializableReads(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 1, testcluster.Options{})
	writeEverywhere(t, e.via, "v")
	learner := e.add(true)
	e.awaitJobs()
	e.wantReplicas(1, 1)
	e.Nodes[0].Split("k7")
	e.wantReplicas(1, 1)

	conn := learner.Client().ActiveConnection()
	kv, ctx := pb.NewKVClient(conn), deadline.Context(t)
	if got, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k4-probe"), Serializable: true}); err != nil || got.Count != 1 {
		t.Errorf("serializable read: %v, %v", got, err)
	}
	if s, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{}); err != nil || !s.IsLearner || s.RaftAppliedIndex == 0 {
		t.Errorf("status: %v, %v", s, err)
	}
	watch, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for what, err := range map[string]error{
		"linearizable read": second(kv.Range(ctx, &pb.RangeRequest{Key: []byte("k")})),
		"put":               second(kv.Put(ctx, &pb.PutRequest{Key: []byte("k")})),
		"watch":             second(watch.Recv()),
	} {
		if !errors.Is(err, rpctypes.ErrGRPCNotSupportedForLearner) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if err := second(pb.NewMaintenanceClient(e.via.ActiveConnection()).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: idOf(learner)})); !errors.Is(err, rpctypes.ErrGRPCBadLeaderTransferee) {
		t.Errorf("move the leader to a learner: %v", err)
	}

	// A learner is no part of any quorum.
	id := idOf(learner)
	learner.Kill()
	writeEverywhere(t, e.via, "w")
	e.remove(id)
	e.wantReplicas(1, 0)
}

func TestMemberMovesToAnotherPeerURL(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{})
	moving, address := e.Nodes[2], e.PeerURL(9)
	must(t)(e.via.MemberUpdate(t.Context(), idOf(moving), []string{address}))
	moving.Close()
	moving.Reconfigure(func(c *config.Config) {
		c.ListenPeerURLs = []url.URL{{Scheme: "unix", Path: strings.TrimPrefix(address, "unix://")}}
	})
	moving.Restart()
	e.Nodes[1].Kill()
	writeEverywhere(t, e.via, "v")
}

func TestBadMemberRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{})
	c, ctx := pb.NewClusterClient(e.via.ActiveConnection()), t.Context()
	var learner *clientv3.MemberAddResponse
	e.retry("add", rpctypes.ErrUnhealthy, func() (err error) {
		learner, err = e.via.MemberAddAsLearner(ctx, []string{e.PeerURL(3)})
		return err
	})
	if jobs := e.jobs(); len(jobs) != 1 || jobs[0].State != "node-not-started" || jobs[0].GroupsDone != 0 || jobs[0].GroupsTotal != 5 {
		t.Errorf("jobs: %v", jobs)
	}
	add := func(learner bool, urls ...string) error {
		return second(c.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: urls, IsLearner: learner}))
	}
	want := func(what string, got, want error) {
		t.Helper()
		if !errors.Is(got, want) {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	voter := idOf(e.Nodes[1])
	want("no URL", add(false), rpctypes.ErrGRPCMemberBadURLs)
	want("bad URL", add(false, "nonsense"), rpctypes.ErrGRPCMemberBadURLs)
	for _, undialable := range []string{strings.Replace(e.PeerURL(4), "unix", "unixs", 1), "unix://", "unix:name"} {
		want("add "+undialable, add(false, undialable), rpctypes.ErrGRPCMemberBadURLs)
		want("update to "+undialable, second(c.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: voter, PeerURLs: []string{undialable}})), rpctypes.ErrGRPCMemberBadURLs)
	}
	want("huge URL", add(false, e.PeerURL(4)+strings.Repeat("x", 1<<20)), rpctypes.ErrGRPCMemberBadURLs)
	want("URL in use", add(false, e.PeerURL(1)), rpctypes.ErrGRPCPeerURLExist)
	want("second learner", add(true, e.PeerURL(4)), rpctypes.ErrGRPCTooManyLearners)
	want("remove unknown", second(c.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: 7})), rpctypes.ErrGRPCMemberNotFound)
	want("promote unknown", second(c.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: 7})), rpctypes.ErrGRPCMemberNotFound)
	want("promote voter", second(c.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: voter})), rpctypes.ErrGRPCMemberNotLearner)
	want("promote unstarted", second(c.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: learner.Member.ID})), rpctypes.ErrGRPCLearnerNotReady)
	want("update unknown", second(c.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: 7, PeerURLs: []string{e.PeerURL(4)}})), rpctypes.ErrGRPCMemberNotFound)
	want("update to a URL in use", second(c.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: voter, PeerURLs: []string{e.PeerURL(0)}})), rpctypes.ErrGRPCPeerURLExist)

	// A second learner is refused either way, so the wait changes nothing. It ends once the sequencer
	// has noticed the failure. A new sequencer would also refuse while it has yet to hear its voters.
	stopped := e.Nodes[2]
	if e.Leader() == stopped {
		stopped, voter = e.Nodes[1], idOf(stopped)
	}
	stopped.Close()
	testcluster.Wait(t, func() string { return "the refusal of a new member" }, func() bool {
		return errors.Is(add(true, e.PeerURL(4)), rpctypes.ErrGRPCUnhealthy)
	})
	want("remove a live member of two", second(c.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: voter})), rpctypes.ErrGRPCUnhealthy)

	if list, err := e.via.MemberList(ctx); err != nil || len(list.Members) != 4 {
		t.Errorf("members: %v, %v", list, err)
	}
	e.wantReplicas(3, 0)

	e.NewJoiner() // the learner, which never starts
	stranger := e.NewJoiner()
	stranger.Reconfigure(func(c *config.Config) {
		c.HeartbeatInterval, c.ElectionTimeout = 10*time.Millisecond, 100*time.Millisecond
	})
	if err := stranger.TryRestart(); err == nil || !strings.Contains(err.Error(), "etcdctl member add n5") {
		t.Errorf("a node that was not added: %v", err)
	}
}

func TestRefusedAddLeavesThePeerPortClosed(t *testing.T) {
	e := startElastic(t, 1, testcluster.Options{})
	if _, err := e.via.MemberAdd(t.Context(), []string{e.PeerURL(0)}); !errors.Is(err, rpctypes.ErrPeerURLExist) {
		t.Fatalf("add with the node's own URL: %v", err)
	}
	if _, err := os.Stat(strings.TrimPrefix(e.PeerURL(0), "unix://")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the peer socket: %v", err)
	}
}

// Founders that never started can be removed one after the other.
func TestTwoLostMembersDoNotBlockEachOthersRemoval(t *testing.T) {
	t.Parallel()
	e := &elastic{Cluster: testcluster.NewCluster(t, 5, testcluster.Options{}), t: t}
	e.Each(func(n *testcluster.Node) {
		if n != e.Nodes[3] && n != e.Nodes[4] {
			n.Restart()
		}
	})
	e.via = e.Nodes[0].Client()
	list, err := e.via.MemberList(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range list.Members {
		if len(m.ClientURLs) == 0 {
			e.remove(m.ID)
		}
	}
	e.wantReplicas(3, 0)
}

// A removal replaces the token secret, which must not fail the call that asked for it.
func TestRemovalSucceedsWithAuthentication(t *testing.T) {
	t.Parallel()
	e := startElastic(t, 3, testcluster.Options{})
	ctx := t.Context()
	must(t)(e.via.UserAdd(ctx, "root", "secret"))
	must(t)(e.via.UserGrantRole(ctx, "root", "root"))
	must(t)(e.via.AuthEnable(ctx))
	root, err := clientv3.New(clientv3.Config{
		Endpoints: []string{e.Nodes[0].Inside().ClientAddr()}, Username: "root", Password: "secret", Logger: zap.NewNop(),
		DialOptions: deadline.DialOptions(t),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	e.via = root
	e.retire(e.Nodes[2])
	e.retire(e.Nodes[1])
}
