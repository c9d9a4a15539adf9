package crash

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The keyspace under a lasting fault. The first and the last range may be lost, so that a request
// meets a lost range both before and after a healthy one. The recorded history lies between them.
const (
	firstLostKey, lastLostKey  = "a", "x"
	recordedStart, recordedEnd = "b", "w"
)

var lastingSplits = []string{recordedStart, "k016", "k032", "k048", lastLostKey}

// lastingFault is a fault that does not heal until everything has been checked. It hits the last
// members, and the very last has the sequencer.
type lastingFault struct {
	name                   string
	members, replicas, hit int
	// stillServe: the members that it hits serve clients too.
	stillServe bool
	// losesRanges: the first and the last range have two of their three voters on those members.
	losesRanges bool
	cutsLinks   bool
	begin, end  func(c *campaign, m *processes.Member) error
}

func changeLinks(do func(n *processes.Network, from, to int) error, peers ...int) func(*campaign, *processes.Member) error {
	return func(c *campaign, m *processes.Member) (err error) {
		at := slices.Index(c.cluster.Members, m)
		for _, peer := range peers {
			err = errors.Join(err, do(c.network, at, peer), do(c.network, peer, at))
		}
		return err
	}
}

var lastingFaults = []lastingFault{
	{name: "a minority stays down", members: 5, replicas: 5, hit: 2, begin: kill, end: restart},
	{name: "ranges have no quorum", members: 5, replicas: 3, hit: 2, losesRanges: true, begin: kill, end: restart},
	{name: "ranges have no quorum, and their nodes hang", members: 5, replicas: 3, hit: 2, losesRanges: true, begin: freeze, end: thaw},
	{name: "a link stays cut", members: 3, replicas: 3, hit: 1, stillServe: true, cutsLinks: true,
		begin: changeLinks((*processes.Network).Cut, 0), end: changeLinks((*processes.Network).Heal, 0)},
	{name: "only the proxy reaches a leader", members: 3, replicas: 3, hit: 1, cutsLinks: true,
		begin: changeLinks((*processes.Network).Cut, 0, 1), end: changeLinks((*processes.Network).Heal, 0, 1)},
}

func skipUnlessMakeCrash(t *testing.T) {
	if os.Getenv("HAWSER_CRASH_FAULTS") == "" {
		t.Skip("it runs under make crash")
	}
}

// TestHealthyRangesServeDuringLastingFaults checks requests, leases, watches and health checks on
// every survivor and on a standalone proxy, and then their history, all before the fault ends.
func TestHealthyRangesServeDuringLastingFaults(t *testing.T) {
	skipUnlessMakeCrash(t)
	for _, f := range lastingFaults {
		t.Run(f.name, f.run)
	}
}

func (f lastingFault) run(t *testing.T) {
	seed := fromEnv(t, "HAWSER_CRASH_SEED", rand.Uint64())
	t.Logf("HAWSER_CRASH_SEED=%d", seed)
	c := f.start(t, seed)
	members := c.cluster.Members
	hit := members[f.members-f.hit:]
	servers := slices.Concat(members[:f.members-f.hit], c.cluster.Proxies)
	if f.stillServe {
		servers = append(servers, hit...)
	}
	l := newLoadOver(t, roundRobin(servers), 64, recordedStart, recordedEnd)
	c.load, l.losesRanges = l, f.losesRanges
	var users []*user
	for _, m := range servers {
		l.pinned = append(l.pinned, &endpoint{elsewhere: m.Dial})
		users = append(users, newUser(c, m))
	}
	straddling := grantStraddlingLeases(t, users[0].client)
	l.run(len(servers), seed)
	l.watch(watchOptions{name: "etcd's client", start: "k", end: "l", from: 2, prevKV: true, etcdClient: true})
	for i := range 2 * len(servers) {
		l.watchSomething(c.rng, "watch "+strconv.Itoa(i))
	}
	c.answers(200)
	// They are active when the fault begins, so readers wait for them after the failover.
	for _, key := range []string{firstLostKey, lastLostKey} {
		_, err := users[0].client.Put(within(t), key, "v")
		must(t, err)
	}
	stopHammering := hammer(c, servers)

	for _, m := range hit {
		must(t, f.begin(c, m))
	}
	eachUser(t, users, (*user).awaitService)
	await(t, "the straddling leases to expire", func() bool {
		resp, err := users[0].client.TimeToLive(within(t), straddling)
		return err == nil && resp.TTL <= 0
	})
	if f.losesRanges {
		wantOutage(t, servers, "nodes-down", 2)
	}

	// From here on, nothing on the healthy ranges may fail.
	steady := l.moment.Load()
	eachUser(t, users, (*user).outliveALease)
	for range 3 {
		c.answers(200)
		eachUser(t, users, (*user).useEverything)
	}
	must(t, users[0].compact(!f.losesRanges))
	eachUser(t, users, (*user).stillHoldsItsLease)
	run := l.finish(false)
	for _, op := range run.Ops {
		if op.Call > steady && op.Err != "" && !strings.Contains(op.Err, "required revision") {
			t.Errorf("during the fault, %v: %s", op, op.Err)
		}
	}
	if t.Failed() {
		logLongTimeouts(t, servers)
	}
	t.Logf("%d requests, %d watches and %d leases were checked during the fault", len(run.Ops), len(run.Watches), len(run.Leases))
	stopHammering()

	// A survivor that has a replica of every range, and the proxy, become ready after a restart.
	for _, m := range []*processes.Member{members[0], c.cluster.Proxies[0]} {
		m.Kill()
		must(t, m.Start())
		awaitPage(t, m, "/readyz", "ok\n")
	}

	for _, m := range hit {
		must(t, f.end(c, m))
	}
	client := c.cluster.Client(t, members[0])
	for _, prefix := range []string{straddlingHealthy, straddlingLost} {
		await(t, "the keys of the straddling leases to go", func() bool {
			resp, err := client.Get(within(t), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
			return err == nil && resp.Count == 0
		})
	}
	for _, m := range members {
		awaitPage(t, m, "/readyz", "ok\n")
		awaitPage(t, m, "/metrics", `hawser_outage{reason="nodes-down"} 0`)
	}
}

var longTimeout = regexp.MustCompile(`.*"time spent":"[\d.]+s".*request timed out.*`)

// logLongTimeouts logs where requests spent their time before a server gave up. The hammering clients
// push those lines out of the ends of the logs, which a failed test prints.
func logLongTimeouts(t *testing.T, servers []*processes.Member) {
	const most = 20
	for _, m := range servers {
		lines := longTimeout.FindAllString(m.Log(math.MaxInt), -1)
		t.Logf("the last timeouts of %s:\n%s", m.Name, strings.Join(lines[max(0, len(lines)-most):], "\n"))
	}
}

// start returns a cluster with a proxy, whose ranges and sequencer are where the fault needs them.
func (f lastingFault) start(t *testing.T, seed uint64) *campaign {
	timing := []string{"--election-timeout=2000", "--heartbeat-interval=200"}
	opt := processes.Options{
		Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Members: f.members, ProbeKey: recordedStart,
		Flags: append(timing, "--replicas", strconv.Itoa(f.replicas)),
	}
	if f.cutsLinks {
		network, err := processes.NewNetwork(f.members + 1)
		if errors.Is(err, processes.ErrNoNetwork) {
			t.Skip(err)
		}
		must(t, err)
		t.Cleanup(network.Close)
		opt.Network = network
	}
	c := &campaign{T: t, cluster: processes.Run(t, opt), network: opt.Network, rng: rand.New(rand.NewPCG(seed, 1<<34))}
	_, err := c.cluster.StartProxyAt(within(t), f.members, timing...)
	must(t, err)

	p := newPlacer(c)
	for _, key := range lastingSplits {
		p.split(key)
	}
	last := f.members - 1
	for i, key := range append([]string{firstLostKey}, lastingSplits...) {
		if f.losesRanges {
			// Some healthy ranges have a voter to spare, and some have none.
			voters := [][]int{{0, 1, 2}, {0, 1, 4}, {0, 2, 3}}[i%3]
			if key == firstLostKey || key == lastLostKey {
				voters = []int{0, 3, 4}
			}
			p.place(key, voters)
		}
	}
	p.moveSequencer(last)
	for _, key := range append([]string{firstLostKey}, lastingSplits...) {
		if p.rangeOf(key).HasVoterOn(p.ids[last]) {
			p.lead(key, last)
		}
	}
	return c
}

// roundRobin leads each connection to the next of some servers.
func roundRobin(servers []*processes.Member) *endpoint {
	var next atomic.Uint64
	return &endpoint{elsewhere: func(ctx context.Context) (net.Conn, error) {
		return servers[next.Add(1)%uint64(len(servers))].Dial(ctx)
	}}
}

// awaitPage waits until a server answers a path with 200 and some text.
func awaitPage(t *testing.T, m *processes.Member, path, text string) {
	t.Helper()
	commandLine{t: t}.until(m.Name+path+" to show "+text, func() bool {
		code, body, _ := m.Get(within(t), path)
		return code == 200 && strings.Contains(body, text)
	})
}

// wantOutage waits until each server's status counts so many unavailable ranges for a reason, and
// until one server has a metric and a log entry for it.
func wantOutage(t *testing.T, servers []*processes.Member, reason string, ranges int) {
	t.Helper()
	for _, m := range servers {
		cli := commandLine{t, []*processes.Member{m}}
		cli.until("the status of "+m.Name, func() bool {
			out := cli.expect(0, "", "cluster status -o json --command-timeout=10s")
			return strings.Contains(out, `"reason": "`+reason+`"`) && strings.Contains(out, `"unavailable_ranges": `+strconv.Itoa(ranges)+",")
		})
	}
	commandLine{t: t}.until("a metric and a log entry for "+reason, func() bool {
		return slices.ContainsFunc(servers, func(m *processes.Member) bool {
			_, metrics, _ := m.Get(within(t), "/metrics")
			return strings.Contains(metrics, `hawser_outage{reason="`+reason+`"} 1`) &&
				slices.ContainsFunc(strings.Split(m.Log(math.MaxInt), "\n"), func(line string) bool {
					return strings.Contains(line, "outage detected") && strings.Contains(line, `"`+reason+`"`)
				})
		})
	})
}

// placer puts ranges, leaders and the sequencer on the members with given indexes.
type placer struct {
	*campaign
	client *clientv3.Client
	admin  adminpb.AdminClient
	ids    []uint64
}

// newPlacer turns the planner off, so that replicas stay where they are put.
func newPlacer(c *campaign) placer {
	p := placer{campaign: c, client: c.cluster.Client(c, c.cluster.Members[0])}
	p.admin = adminpb.NewAdminClient(p.client.ActiveConnection())
	for _, m := range c.cluster.Members {
		st, err := p.client.Status(within(c), m.ClientURL())
		must(c.T, err)
		p.ids = append(p.ids, st.Header.MemberId)
	}
	p.retry("the planner to be off", func() error {
		_, err := p.admin.SetSettings(within(c), &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: new(false)}})
		return err
	})
	return p
}

func (p placer) retry(what string, step func() error) {
	p.Helper()
	commandLine{t: p.T}.until(what, func() bool { return step() == nil })
}

func (p placer) rangeOf(key string) *rangepb.RangeDescriptor {
	list, err := p.admin.ListRanges(within(p), &adminpb.ListRangesRequest{})
	must(p.T, err)
	return list.Ranges[slices.IndexFunc(list.Ranges, func(r *adminpb.RangeInfo) bool { return len(r.Desc.End) == 0 || key < string(r.Desc.End) })].Desc
}

func (p placer) split(key string) {
	_, err := p.admin.SplitRange(within(p), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(key)}})
	must(p.T, err)
}

func (p placer) place(key string, members []int) {
	for _, to := range members {
		d := p.rangeOf(key)
		if d.HasVoterOn(p.ids[to]) {
			continue
		}
		from := slices.IndexFunc(d.Replicas, func(r *rangepb.Replica) bool { return !slices.Contains(members, slices.Index(p.ids, r.NodeId)) })
		req := &adminpb.MoveRangeRequest{RangeId: d.RangeId, FromNodeId: d.Replicas[from].NodeId, ToNodeId: p.ids[to]}
		commandLine{t: p.T}.until("a move", func() bool {
			progress, err := p.admin.MoveRange(within(p), req)
			req.Poll = req.Poll || err == nil
			// The request fails if the same move was in flight, and has ended meanwhile.
			d := p.rangeOf(key)
			return (err != nil || progress.GetState() == adminpb.JobProgress_STATE_DONE) && d.HasVoterOn(req.ToNodeId) && d.ReplicaOn(req.FromNodeId) == nil
		})
	}
}

func (p placer) lead(key string, member int) {
	p.retry("a transfer of leadership", func() error {
		_, err := p.admin.TransferLeader(within(p), &adminpb.TransferLeaderRequest{RangeId: p.rangeOf(key).RangeId, NodeId: p.ids[member]})
		return err
	})
}

func (p placer) moveSequencer(member int) {
	p.retry("a transfer of the sequencer", func() error {
		_, err := p.cluster.Client(p, leader(p.campaign)[0]).MoveLeader(within(p), p.ids[member])
		return err
	})
}
