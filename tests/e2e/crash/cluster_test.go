package crash

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// spread leads each connection to the next member of a cluster that runs.
func spread(c *processes.Cluster) *endpoint {
	var next atomic.Uint64
	return &endpoint{elsewhere: func(ctx context.Context) (net.Conn, error) {
		err := errors.New("all members are down")
		for range c.Members {
			m := c.Members[next.Add(1)%uint64(len(c.Members))]
			if !m.Running() {
				continue
			}
			var conn net.Conn
			if conn, err = m.Dial(ctx); err == nil {
				return conn, nil
			}
		}
		return nil, err
	}}
}

// campaign is a cluster of processes under load, to which faults are done.
type campaign struct {
	*testing.T
	cluster *processes.Cluster
	// network of the members, nil if it is this machine's.
	network *processes.Network
	load    *load
	rng     *rand.Rand
	begun   time.Time
	// longest is how long it took at most until all that ran served again.
	longest time.Duration
}

// fault is something that happens to a cluster and ends.
type fault struct {
	name string
	// hits picks the members that it happens to.
	hits       func(c *campaign) []*processes.Member
	begin, end func(c *campaign, m *processes.Member) error
}

func anybody(c *campaign) []*processes.Member {
	return []*processes.Member{c.cluster.Members[c.rng.IntN(len(c.cluster.Members))]}
}

// leader is who leads the cluster: all of etcd's, the sequencer of Hawser's.
func leader(c *campaign) []*processes.Member {
	for _, m := range c.cluster.Members {
		conn, err := m.Conn()
		if err != nil {
			c.Fatal(err)
		}
		st, err := pb.NewMaintenanceClient(conn).Status(within(c), &pb.StatusRequest{})
		_ = conn.Close() // it has answered
		if err == nil && st.Leader == st.Header.MemberId {
			return []*processes.Member{m}
		}
	}
	return anybody(c) // it changes just now
}

func most(c *campaign) []*processes.Member {
	n := len(c.cluster.Members)
	var hit []*processes.Member
	for _, i := range c.rng.Perm(n)[:n/2+1] {
		hit = append(hit, c.cluster.Members[i])
	}
	return hit
}

func everybody(c *campaign) []*processes.Member { return c.cluster.Members }

func kill(_ *campaign, m *processes.Member) error { m.Kill(); return nil }

func restart(_ *campaign, m *processes.Member) error { return m.Start() }

func terminate(c *campaign, m *processes.Member) error { return m.Terminate(within(c)) }

func freeze(_ *campaign, m *processes.Member) error { return m.Pause() }

func thaw(_ *campaign, m *processes.Member) error { return m.Resume() }

// faults of processes. A run does them in turn, so that a short one has each.
var faults = []fault{
	{"kill of the leader", leader, kill, restart},
	{"kill", anybody, kill, restart},
	{"pause of the leader", leader, freeze, thaw},
	{"SIGTERM of the leader", leader, terminate, restart},
	{"kill of most", most, kill, restart},
	{"SIGTERM", anybody, terminate, restart},
	{"pause", anybody, freeze, thaw},
	{"kill of all", everybody, kill, restart},
}

// do does a fault. Members that it does not hit serve while it lasts, if they are most,
// and all do when it has ended.
func (c *campaign) do(f fault) {
	c.Helper()
	hit := f.hits(c)
	var others []*processes.Member
	for _, m := range c.cluster.Members {
		if !contains(hit, m) {
			others = append(others, m)
		}
	}
	for _, m := range hit {
		if err := f.begin(c, m); err != nil {
			c.Fatalf("%s: %v", f.name, err)
		}
	}
	if len(others) > len(c.cluster.Members)/2 {
		c.served(f.name, others)
		c.answers(1 + c.rng.Int64N(100))
	}
	for _, m := range hit {
		if err := f.end(c, m); err != nil {
			c.Fatalf("end of %s: %v", f.name, err)
		}
	}
	c.served("the end of "+f.name, c.cluster.Members)
	c.answers(c.rng.Int64N(200))
}

func contains(members []*processes.Member, m *processes.Member) bool {
	for _, x := range members {
		if x == m {
			return true
		}
	}
	return false
}

// served waits until members answer.
func (c *campaign) served(after string, members []*processes.Member) {
	c.Helper()
	began := time.Now()
	if err := c.cluster.Await(within(c), members...); err != nil {
		c.Fatalf("after %s: %v", after, err)
	}
	took := time.Since(began)
	c.longest = max(c.longest, took)
	c.Logf("%6.1f s: served %.2f s after %s", time.Since(c.begun).Seconds(), took.Seconds(), after)
}

// answers waits until clients got so many more.
func (c *campaign) answers(n int64) {
	c.Helper()
	goal := c.load.answered.Load() + n
	await(c, "answers", func() bool { return c.Failed() || c.load.answered.Load() >= goal })
	if err := c.cluster.Ended(); err != nil {
		c.Fatal(err)
	}
}

// sameHash wants all members to have the same data at a revision.
func (c *campaign) sameHash(revision int64) {
	c.Helper()
	type sum struct {
		hash      uint32
		compacted int64
	}
	await(c, "the same hash on all members", func() bool {
		sums := map[sum]string{}
		for _, m := range c.cluster.Members {
			conn, err := m.Conn()
			if err != nil {
				c.Fatal(err)
			}
			resp, err := pb.NewMaintenanceClient(conn).HashKV(within(c), &pb.HashKVRequest{Revision: revision})
			_ = conn.Close() // it has answered
			if err != nil {
				return false // it is behind
			}
			sums[sum{resp.Hash, resp.CompactRevision}] += m.Name
		}
		compacted := map[int64]bool{}
		for s := range sums {
			compacted[s.compacted] = true
		}
		if len(sums) > 1 && len(compacted) == 1 {
			c.Fatalf("the data at revision %d differs: %v", revision, sums)
		}
		return len(sums) == 1
	})
}

// runCampaign does faults to a cluster under load and checks what clients saw.
func runCampaign(t *testing.T, opt processes.Options, splits bool, faults []fault, times int) {
	seed := fromEnv(t, "HAWSER_CRASH_SEED", rand.Uint64())
	t.Logf("HAWSER_CRASH_SEED=%d, %d faults", seed, times)
	opt.Dir, opt.Flags = testcluster.Dir(t), []string{"--log-level", "warn"}
	cluster := processes.Run(t, opt)
	c := &campaign{T: t, begun: time.Now(), cluster: cluster, network: opt.Network, rng: rand.New(rand.NewPCG(seed, 1<<34))}
	l := newLoad(t, spread(cluster), 64)
	c.load = l
	if !splits {
		l.splits.Store(maxSplits)
	}
	for _, m := range cluster.Members {
		l.pinned = append(l.pinned, &endpoint{elsewhere: m.Dial})
	}
	l.run(9, seed)
	l.watch(watchOptions{name: "etcd's client", start: "k", end: "l", from: 2, prevKV: true, etcdClient: true})
	c.answers(100)
	for i := range times {
		if ws := l.watchers(); len(ws) < 24 {
			l.watchSomething(c.rng, "watch "+strconv.Itoa(len(ws)))
		}
		c.do(faults[i%len(faults)])
		if t.Failed() {
			return
		}
	}
	run := l.finish(false)
	c.sameHash(run.Revision)
	ok, refused, unknown := l.outcomes()
	t.Logf("revision %d; %d requests answered, %d refused, %d of unknown fate; %d watches; served again after %v at most",
		run.Revision, ok, refused, unknown, len(run.Watches), c.longest.Round(time.Millisecond))
}

// TestClusterOverFaults: three processes are one etcd while they are killed, paused and
// stopped.
func TestClusterOverFaults(t *testing.T) {
	times := int(fromEnv(t, "HAWSER_CRASH_FAULTS", 8))
	if testing.Short() {
		times = 1
	}
	runCampaign(t, processes.Options{Binary: compat.HawserBinary(t)}, true, faults, times)
}

// TestFiveNodesOverFaults: so are five, of which two hold no replica. These two read pieces
// and follow feeds of nodes that fail.
func TestFiveNodesOverFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	times := int(fromEnv(t, "HAWSER_CRASH_FAULTS", 4))
	runCampaign(t, processes.Options{Binary: compat.ShippedBinary(t), Members: 5}, true, faults, times)
}

// TestEtcdOverFaults validates the test: real etcd passes it. Fifty faults are enough for that.
func TestEtcdOverFaults(t *testing.T) {
	times := int(fromEnv(t, "HAWSER_CRASH_FAULTS", 0))
	if times == 0 {
		t.Skip("it does not run Hawser; `make crash` includes it")
	}
	runCampaign(t, processes.Options{Binary: etcdtools.Server.Path(t)}, false, faults, min(times, 50))
}
