package kube

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	fewMembers, manyMembers = 3, 30
	// modestRate leaves thirty members on two cores the time to move their data.
	modestRate = 30
	// slowTimers suit members that each get a few percent of a core.
	slowTimers = "--heartbeat-interval 400 --election-timeout 4000"
	// The workload verifies its events, and takes up new members, after each lap.
	lap = 5 * time.Second
	// stepLimit bounds each step of the operator.
	stepLimit = 6 * time.Minute
)

// TestThirtyMembers: no write is lost and no watch misses an event while a cluster grows from three
// members to thirty, loses a member and then the sequencer's, and shrinks to three.
func TestThirtyMembers(t *testing.T) {
	if os.Getenv("HAWSER_MANY_MEMBERS") == "" {
		t.Skip("make many-members runs it")
	}
	t.Setenv("GOMAXPROCS", "1") // for the members, which share a few cores
	e := startElastic(t)
	for len(e.cluster.Members) < manyMembers {
		e.add()
	}
	e.job("the rebalance", func(ctx context.Context, poll bool) (*adminpb.JobProgress, error) {
		return e.admin.Rebalance(ctx, &adminpb.RebalanceRequest{Poll: poll})
	})
	for _, n := range e.status().Nodes {
		if n.Replicas == 0 {
			t.Errorf("%s has no replica after the rebalance", n.Name)
		}
	}
	e.progress("thirty members")
	e.crash(e.cluster.Members[manyMembers-1])
	e.crash(e.sequencer())
	e.shrink()
	e.progress("three members")
	e.verify()
}

// elastic is a cluster whose members change under the workload.
type elastic struct {
	*load
	t     *testing.T
	ctx   context.Context
	began time.Time
	// first, and admin on it, reach a member that stays.
	first *grpc.ClientConn
	admin adminpb.AdminClient
	conns map[*processes.Member]*grpc.ClientConn
	// serving has the connections that clients use.
	serving atomic.Pointer[[]*grpc.ClientConn]

	laps, written, failed atomic.Int64
	stop                  atomic.Bool
	writing               sync.WaitGroup
}

func startElastic(t *testing.T) *elastic {
	ctx, abort := context.WithCancelCause(t.Context())
	e := &elastic{t: t, ctx: ctx, began: time.Now(), conns: map[*processes.Member]*grpc.ClientConn{}}
	o := newOptions(6, time.Hour)
	o.Clients = 50
	o.EventTTL = 20 * time.Second
	o.ListEvery = lap
	run := harness.Run{Hawser: os.Getenv("HAWSER_BINARY"), Dir: os.TempDir()}
	c, err := run.Start(ctx, harness.Spec{Name: harness.Hawser, HawserFlags: strings.Fields("--replicas 3 " + slowTimers)})
	e.check(err)
	var watching sync.WaitGroup
	t.Cleanup(func() {
		e.writing.Wait()
		watching.Wait()
		if c.Keep = t.Failed(); c.Keep {
			t.Logf("the logs are in %s", c.Dir)
		}
		c.Stop()
	})
	e.check(limitRanges(ctx, c, 256<<10))
	e.load, e.first, e.admin = &load{o: o, cluster: c, checker: newChecker(), abort: abort}, c.Conns[0], c.Admin()
	objects := newPopulation(newShapes(o.Seed), o.Pods, o.Nodes)
	_, err = fill(ctx, c.Conns, objects, o.Seed)
	e.check(err)
	e.writer = newWriter(objects, e.checker, o)
	_, revision, err := e.countEvents(ctx)
	e.check(err)
	e.serve(c.Members)
	for i := range apiservers {
		watching.Go(func() { e.follow(i, revision) })
	}
	e.writing.Go(e.write)
	e.progress("three members")
	return e
}

func (e *elastic) check(err error) {
	e.t.Helper()
	if cause := context.Cause(e.ctx); cause != nil {
		err = cause
	}
	if err != nil {
		e.t.Fatal(err)
	}
}

// serve directs the clients to those of the members that run.
func (e *elastic) serve(members []*processes.Member) {
	var serving []*grpc.ClientConn
	for i, m := range members {
		if e.conns[m] == nil {
			conns, err := e.cluster.Connect(members[i:], 1)
			e.check(err)
			e.conns[m] = conns[0]
		}
		if m.Running() {
			serving = append(serving, e.conns[m])
		}
	}
	e.serving.Store(&serving)
}

// write runs the workload. It compacts between laps, when no watch is behind.
func (e *elastic) write() {
	for !e.stop.Load() && e.ctx.Err() == nil {
		// The first connection counts the objects. Its member is killed only once it is not the first.
		e.cluster.Conns = *e.serving.Load()
		s, err := e.run(e.ctx, modestRate, lap, patience)
		if err != nil {
			e.abort(err)
		}
		e.written.Add(int64(s.Writes))
		e.failed.Add(s.Errors)
		if e.laps.Add(1)%4 == 0 {
			e.try(e.ctx, e.compact)
		}
	}
}

// follow keeps an apiserver's watches open. The first apiserver stays with its member until that
// fails. The others move on after a few laps, so they also use members outside the meta group.
func (e *elastic) follow(apiserver int, after int64) {
	stay := [apiservers]time.Duration{time.Hour, 2 * lap, 7 * lap}[apiserver]
	for turn := 0; harness.Pause(e.ctx, progressEvery) == nil; turn++ {
		serving := *e.serving.Load()
		ctx, cancel := context.WithTimeout(e.ctx, stay)
		// A watch that resumes after the newest revision gets no progress until the next write (etcd/W5).
		_, _ = pb.NewKVClient(serving[0]).Put(ctx, &pb.PutRequest{Key: []byte("/resumed")}) // or the next turn's
		err := watch(ctx, serving[len(serving)-1-turn%len(serving)], apiserver, after, e.checker)
		cancel()
		if _, ofStream := status.FromError(err); !ofStream && !errors.Is(err, io.EOF) {
			e.abort(fmt.Errorf("apiserver %d: %w", apiserver, err))
		}
	}
}

// await repeats a step until it succeeds.
func (e *elastic) await(what string, step func(context.Context) error) {
	e.t.Helper()
	ctx, cancel := context.WithTimeout(e.ctx, stepLimit)
	defer cancel()
	for err := step(ctx); err != nil; err = step(ctx) {
		if harness.Pause(ctx, 250*time.Millisecond) != nil {
			e.check(fmt.Errorf("waiting for %s: %w", what, err))
		}
	}
}

// progress waits for a whole lap in which every call succeeds.
func (e *elastic) progress(state string) {
	e.t.Helper()
	laps, failed := e.laps.Load(), e.failed.Load()
	e.await("the workload with "+state, func(context.Context) error {
		if now := e.failed.Load(); now != failed {
			laps, failed = e.laps.Load()-1, now
		}
		if e.laps.Load() < laps+2 {
			return fmt.Errorf("%d calls have failed", failed)
		}
		return nil
	})
	e.t.Logf("%v, %s: %d writes, %d failed calls, %d events", time.Since(e.began).Round(time.Second), state, e.written.Load(), failed, e.checker.checked())
}

func (e *elastic) status() (st *adminpb.ClusterStatusResponse) {
	e.await("the status", func(ctx context.Context) (err error) {
		if st, err = e.admin.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{}); err == nil && !st.Quorum {
			err = errors.New("no quorum")
		}
		return err
	})
	return st
}

func (e *elastic) id(m *processes.Member) uint64 {
	nodes := e.status().Nodes
	return nodes[slices.IndexFunc(nodes, func(n *adminpb.NodeStatus) bool { return n.Name == m.Name })].NodeId
}

func (e *elastic) sequencer() (found *processes.Member) {
	e.await("a sequencer", func(ctx context.Context) error {
		for _, found = range e.cluster.Members {
			if st, err := pb.NewMaintenanceClient(e.conns[found]).Status(ctx, &pb.StatusRequest{}); err == nil && st.Leader == st.Header.MemberId {
				return nil
			}
		}
		return errors.New("no member leads")
	})
	return found
}

func (e *elastic) job(what string, call func(ctx context.Context, poll bool) (*adminpb.JobProgress, error)) {
	e.t.Helper()
	started := false
	e.await(what, func(ctx context.Context) error {
		p, err := call(ctx, started)
		if started = err == nil; started && p.State != adminpb.JobProgress_STATE_DONE {
			err = fmt.Errorf("%v", p)
		}
		return err
	})
}

func (e *elastic) add() {
	m, err := e.cluster.NewMember()
	e.check(err)
	var added *pb.MemberAddResponse
	e.await("the addition of "+m.Name, func(ctx context.Context) error {
		added, err = pb.NewClusterClient(e.first).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL()}})
		return err
	})
	e.check(m.Join(added.Members))
	e.await(m.Name, func(ctx context.Context) error { return e.cluster.Await(ctx, m) })
	e.serve(e.cluster.Members)
}

// crash kills a member under its clients, and starts it again once the others serve without it.
func (e *elastic) crash(m *processes.Member) {
	if members := e.cluster.Members; m == members[0] {
		e.serve(append(slices.Clone(members[1:]), m))
		e.progress("another member first")
	}
	m.Kill()
	e.serve(e.cluster.Members)
	e.progress(m.Name + " killed")
	e.check(m.Start())
	e.await(m.Name, func(ctx context.Context) error { return e.cluster.Await(ctx, m) })
	e.serve(e.cluster.Members)
}

// shrink drains all added members at once, and then removes them.
func (e *elastic) shrink() {
	leaving := e.cluster.Members[fewMembers:]
	var ids []uint64
	for _, m := range leaving {
		id := e.id(m)
		ids = append(ids, id)
		e.await("the start of the drain of "+m.Name, func(ctx context.Context) error {
			_, err := e.admin.DrainNode(ctx, &adminpb.DrainNodeRequest{NodeId: id})
			return err
		})
	}
	for i, m := range leaving {
		e.job("the drain of "+m.Name, func(ctx context.Context, poll bool) (*adminpb.JobProgress, error) {
			return e.admin.DrainNode(ctx, &adminpb.DrainNodeRequest{NodeId: ids[i], Poll: poll})
		})
	}
	e.serve(e.cluster.Members[:fewMembers])
	e.progress("27 members drained")
	e.check(e.cluster.Ended())
	for i, m := range slices.Backward(leaving) {
		e.await("the removal of "+m.Name, func(ctx context.Context) error {
			_, err := pb.NewClusterClient(e.first).MemberRemove(ctx, &pb.MemberRemoveRequest{ID: ids[i]})
			if errors.Is(err, rpctypes.ErrGRPCMemberNotFound) {
				return nil // an earlier attempt has removed it
			}
			return err
		})
		e.await("the exit of "+m.Name, func(ctx context.Context) error {
			_, err := m.AwaitExit(ctx)
			return err
		})
	}
}

// verify stops the workload. Each member must have the last acknowledged version of each object.
func (e *elastic) verify() {
	e.stop.Store(true)
	e.writing.Wait()
	objects := e.writer.objects
	for _, conn := range *e.serving.Load() {
		for _, r := range slices.Concat(objects.pods, objects.nodes, objects.leases) {
			resp, err := pb.NewKVClient(conn).Txn(e.ctx, &pb.TxnRequest{Success: []*pb.RequestOp{harness.GetOp(objects.key(&r))}})
			e.check(err)
			if got := found(resp); got != r.stored && !(r.ambiguous && (got.revision == 0 || got.revision > r.stored.revision)) {
				e.t.Fatalf("%s has %s as %+v, but %+v was acknowledged", conn.Target(), objects.key(&r), got, r.stored)
			}
		}
	}
}
