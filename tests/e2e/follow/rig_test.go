package follow

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const (
	phaseNone      = adminpb.FollowPhase_FOLLOW_PHASE_NONE
	phaseFollowing = adminpb.FollowPhase_FOLLOW_PHASE_FOLLOWING
	phaseHalted    = adminpb.FollowPhase_FOLLOW_PHASE_HALTED
	phaseStopped   = adminpb.FollowPhase_FOLLOW_PHASE_STOPPED
	phaseFenced    = adminpb.FollowPhase_FOLLOW_PHASE_FENCED
)

// rig starts the clusters of one test of the follower task.
type rig struct {
	*testing.T
	ctx context.Context
}

func newRig(t *testing.T) rig {
	t.Parallel()
	return serialRig(t)
}

func serialRig(t *testing.T) rig {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	t.Cleanup(cancel)
	return rig{t, ctx}
}

func onlyInLongRuns(t *testing.T) {
	if os.Getenv("HAWSER_FOLLOW_LONG") == "" {
		t.Skip("run by make follow")
	}
}

func (r rig) must(_ any, err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r rig) await(what string, done func() bool) {
	r.Helper()
	testcluster.Wait(r, func() string { return what }, done)
}

// realEtcd is a cluster of the binary that HAWSER_SOURCE_ETCD names, or else of the reference version.
type realEtcd struct {
	cluster *processes.Cluster
	*clientv3.Client
	dir string
}

func sourceBinary(t testing.TB) string {
	if binary := os.Getenv("HAWSER_SOURCE_ETCD"); binary != "" {
		return binary
	}
	return etcdtools.Server.Path(t)
}

func (r rig) etcd(opt processes.Options) realEtcd {
	opt.Binary = sourceBinary(r)
	if opt.Members == 0 {
		opt.Members, opt.Flags = 1, append(opt.Flags, "--heartbeat-interval", "10", "--election-timeout", "100")
	}
	opt.Dir = r.TempDir()
	c := processes.Run(r, opt)
	return realEtcd{c, c.Client(r), opt.Dir}
}

// isEtcd34 reports whether a source is the old one of `make follow-old-etcd`.
func (r rig) isEtcd34(e realEtcd) bool {
	status, err := e.Status(r.ctx, e.Endpoints()[0])
	r.must(status, err)
	return strings.HasPrefix(status.Version, "3.4.")
}

func (e realEtcd) settings() *adminpb.FollowSource {
	s := new(adminpb.FollowSource)
	for _, m := range e.cluster.Members {
		s.Endpoints = append(s.Endpoints, m.ClientURL())
	}
	return s
}

// site is a Hawser cluster, with a client of one node.
type site struct {
	rig
	*clientv3.Client
	cluster *testcluster.Cluster
	admin   adminpb.FollowClient
	logs    *observer.ObservedLogs
}

// hawser starts a cluster. hooks may be nil.
func (r rig) hawser(nodes int, h *hooks) *site {
	core, logs := observer.New(zap.InfoLevel)
	s := &site{rig: r, logs: logs}
	s.cluster = testcluster.StartCluster(r, nodes, testcluster.Options{
		Splits: []string{"k/3", "k/6"}, Logger: zap.New(core),
		Configure: func(c *config.Config) { c.ElectionTimeout = 2 * time.Second },
		Tune: func(c *node.CoreConfig) {
			if h != nil {
				c.Follow.Dial, c.Follow.WatchRevisions = h.around(c.Follow.Dial), h.watchRevisions
			}
		},
	})
	r.Cleanup(func() {
		if r.Failed() {
			for _, e := range logs.Filter(func(e observer.LoggedEntry) bool { return e.Level > zap.InfoLevel }).All() {
				r.Log(e.Message, e.ContextMap())
			}
		}
	})
	s.use(s.cluster.Nodes[0].Client())
	return s
}

func (s *site) use(c *clientv3.Client) {
	s.Client, s.admin = c, adminpb.NewFollowClient(c.ActiveConnection())
}

func (s *site) settings() *adminpb.FollowSource {
	settings := new(adminpb.FollowSource)
	for _, n := range s.cluster.Nodes {
		settings.Endpoints = append(settings.Endpoints, n.Inside().ClientAddr())
	}
	return settings
}

// leader returns the sequencer's node, and moves the client to another.
func (s *site) leader() (leader *testcluster.Node) {
	s.await("a leader", func() bool { leader = s.cluster.Leader(); return leader != nil })
	at := slices.Index(s.cluster.Nodes, leader)
	s.use(s.cluster.Nodes[(at+1)%len(s.cluster.Nodes)].Client())
	return leader
}

// awaitStatus reads the status inside a node, so it works whatever users the source has.
func (s *site) awaitStatus(what string, done func(*adminpb.FollowStatus) bool) (st *adminpb.FollowStatus) {
	s.Helper()
	testcluster.Wait(s, func() string { return fmt.Sprintf("%s; the status is %v", what, st) }, func() bool {
		for _, n := range s.cluster.Nodes {
			if in := n.Inside(); in != nil {
				if st = in.Core().FollowStatus(); !done(st) {
					return false
				}
			}
		}
		return true
	})
	return st
}

func (s *site) awaitPhase(phase adminpb.FollowPhase) *adminpb.FollowStatus {
	s.Helper()
	return s.awaitStatus(phase.String(), func(st *adminpb.FollowStatus) bool { return st.Phase == phase })
}

// start accepts the risk that only the users of etcd 3.4 bring.
func (s *site) start(source *adminpb.FollowSource) error {
	_, err := s.admin.StartFollowing(s.ctx, &adminpb.StartFollowingRequest{Source: source, AllowExposedKeys: true})
	return err
}

func (s *site) follow(source *adminpb.FollowSource) {
	s.Helper()
	s.must(nil, s.start(source))
	s.awaitPhase(phaseFollowing)
}

// despiteClients is for the tests that keep using the source during a promotion, whatever its version.
var despiteClients = &adminpb.PromoteRequest{AllowDirectClients: true, AllowAuthBypass: true}

func (s *site) beginPromotion() (attempt uint64) {
	s.Helper()
	s.awaitStatus("a follower without errors", func(st *adminpb.FollowStatus) bool { return st.Error == "" && st.Load == nil })
	st, err := s.admin.Promote(s.ctx, despiteClients)
	s.must(st, err)
	return st.Promotion.Attempt
}

// outcome waits until an attempt has ended, and has released its fence if it failed.
func (s *site) outcome(attempt uint64) *adminpb.FollowPromotion {
	s.Helper()
	return s.awaitStatus("the end of the promotion", func(st *adminpb.FollowStatus) bool {
		return st.Promotion.GetAttempt() == attempt && st.Promotion.EndedUnixMs != 0 && !st.Promotion.FenceRemains
	}).Promotion
}

func (s *site) promote() *adminpb.FollowPromotion {
	s.Helper()
	p := s.outcome(s.beginPromotion())
	if p.Step != adminpb.FollowPromotion_STEP_DONE {
		s.Fatalf("the promotion failed: %v", p)
	}
	return p
}

func (r rig) wantError(err error, code codes.Code, text string) {
	r.Helper()
	if status.Code(err) != code || !strings.Contains(err.Error(), text) {
		r.Errorf("got %v, want %v with %q", err, code, text)
	}
}

// wantRisk requires a refusal of exactly one risk.
func (r rig) wantRisk(err error, flag risk.Flag, text string) {
	r.Helper()
	if risks := risk.Refused(err); len(risks) != 1 || risks[0].Flag != flag || !strings.Contains(risks[0].Message, text) {
		r.Fatalf("got %v, want the risk --%s with %q", err, flag, text)
	}
}

func (r rig) wantWritable(c *clientv3.Client, writable bool) {
	r.Helper()
	if _, err := pb.NewKVClient(c.ActiveConnection()).Put(r.ctx, &pb.PutRequest{Key: []byte("probe")}); (err == nil) != writable {
		r.Fatalf("a put returned %v; writable should be %v", err, writable)
	}
}

// contents returns all keys and the revision, also of a follower or a fenced cluster.
func (r rig) contents(c *clientv3.Client) (*pb.RangeResponse, error) {
	resp, err := pb.NewKVClient(c.ActiveConnection()).Range(asFollower(r.ctx), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	if err == nil {
		resp.Header = &pb.ResponseHeader{Revision: resp.Header.Revision}
	}
	return resp, err
}

// awaitCopy waits until two clusters have the same keys at the same revision.
func (r rig) awaitCopy(source, follower *clientv3.Client) {
	r.Helper()
	var state string
	testcluster.Wait(r, func() string { return "equal contents: " + state }, func() bool {
		want, err := r.contents(source)
		got, ownErr := r.contents(follower)
		state = fmt.Sprint(want.GetHeader(), want.GetCount(), err, " and ", got.GetHeader(), got.GetCount(), ownErr)
		return err == nil && ownErr == nil && proto.Equal(want, got)
	})
}

// leases returns the granted TTLs by ID.
func (r rig) leases(c *clientv3.Client) map[clientv3.LeaseID]int64 {
	r.Helper()
	list, err := c.Leases(asFollower(r.ctx))
	r.must(list, err)
	all := map[clientv3.LeaseID]int64{}
	for _, l := range list.Leases {
		ttl, err := c.TimeToLive(asFollower(r.ctx), l.ID)
		r.must(ttl, err)
		all[l.ID] = ttl.GrantedTTL
	}
	return all
}

// history returns the events above after, up to through, which must be the revision of one.
func (r rig) history(c *clientv3.Client, after, through int64) (events []string) {
	r.Helper()
	ctx, cancel := context.WithCancel(asFollower(r.ctx))
	defer cancel()
	for resp := range c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(after+1)) {
		r.must(nil, resp.Err())
		for _, e := range resp.Events {
			if kv := e.Kv; kv.ModRevision <= through {
				events = append(events, fmt.Sprintf("%v %s=%s %d %d %d %d", e.Type, kv.Key, kv.Value, kv.ModRevision, kv.CreateRevision, kv.Version, kv.Lease))
			}
		}
		if n := len(resp.Events); n > 0 && resp.Events[n-1].Kv.ModRevision >= through {
			return events
		}
	}
	r.Fatal("the watch ended early")
	return nil
}

// randomWrite makes a put, a transaction, a delete, or a change of leases. It returns the revision.
func randomWrite(ctx context.Context, c *clientv3.Client, random *rand.Rand) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	key, value := fmt.Sprint("k/", random.IntN(10), random.IntN(5)), fmt.Sprint(random.Int())
	ops := []clientv3.Op{clientv3.OpPut(key, value)}
	switch random.IntN(8) {
	case 0:
		ops = append(ops, clientv3.OpPut("a", value), clientv3.OpPut("z", value))
	case 1:
		ops = []clientv3.Op{clientv3.OpDelete("k/2", clientv3.WithRange("k/4")), clientv3.OpPut("z", value)}
	case 2:
		lease, err := c.Grant(ctx, 1000+random.Int64N(1000))
		if err != nil {
			return 0, err
		}
		ops = []clientv3.Op{clientv3.OpPut(key, value, clientv3.WithLease(lease.ID))}
		if random.IntN(2) == 0 {
			defer func() { _, _ = c.Revoke(ctx, lease.ID) }() // The comparison covers either outcome.
		}
	}
	resp, err := c.Txn(ctx).Then(ops...).Commit()
	if err != nil {
		return 0, err
	}
	return resp.Header.Revision, nil
}

// write makes so many changes, and returns the revision of the last put.
func (r rig) write(c *clientv3.Client, seed uint64, n int) (revision int64) {
	r.Helper()
	random := rand.New(rand.NewPCG(seed, 0))
	for range n {
		var err error
		revision, err = randomWrite(r.ctx, c, random)
		r.must(nil, err)
	}
	return revision
}

// writer writes until it is stopped, whatever the errors.
type writer struct {
	rig
	// acknowledged is the revision of the last write that succeeded.
	acknowledged atomic.Int64
	stop         func()
}

func (r rig) keepWriting(c *clientv3.Client) *writer {
	ctx, cancel := context.WithCancel(r.ctx)
	var running sync.WaitGroup
	w := &writer{rig: r, stop: func() { cancel(); running.Wait() }}
	r.Cleanup(w.stop)
	running.Go(func() {
		random, tick := rand.New(rand.NewPCG(99, 0)), time.NewTicker(10*time.Millisecond)
		defer tick.Stop()
		for ; ctx.Err() == nil; <-tick.C {
			if revision, err := randomWrite(ctx, c, random); err == nil {
				w.acknowledged.Store(revision)
			}
		}
	})
	return w
}

// awaitFollowed waits until a follower has applied writes that the source has yet to accept.
func (w *writer) awaitFollowed(s *site) {
	w.Helper()
	wanted := w.acknowledged.Load() + 20
	s.awaitStatus("new revisions", func(st *adminpb.FollowStatus) bool { return st.Revision > wanted })
}
