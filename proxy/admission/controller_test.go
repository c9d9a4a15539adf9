package admission

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/btree"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/internal/capacity/workbudget"
	"github.com/hawser-kv/hawser/mvcc"
)

// model is a cluster on a virtual clock: one queue that serves in order, and a network delay.
type model struct {
	linkFull bool
	now      time.Duration
	timers   *btree.BTreeG[timer]
	serial   int
	// bytesPerSecond is the capacity, and free the time at which the queue is empty.
	bytesPerSecond int64
	delay, free    time.Duration
	// held is what the router holds, of heldLimit.
	held int64
}

const heldLimit = 32 << 20

type timer struct {
	at     time.Duration
	serial int
	f      func()
}

func (m *model) after(d time.Duration, f func()) (stop func()) {
	if m.timers == nil {
		m.timers = btree.NewG(8, func(a, b timer) bool { return a.at < b.at || a.at == b.at && a.serial < b.serial })
	}
	m.serial++
	t := timer{m.now + d, m.serial, f}
	m.timers.ReplaceOrInsert(t)
	return func() { m.timers.Delete(t) }
}

func (m *model) run(d time.Duration) {
	end := m.now + d
	for m.timers != nil {
		t, ok := m.timers.Min()
		if !ok || t.at > end {
			break
		}
		m.timers.Delete(t)
		m.now = t.at
		t.f()
	}
	m.now = end
}

func (m *model) node(cfg Config) *Controller {
	cfg.Now, cfg.After = func() time.Duration { return m.now }, m.after
	cfg.Background, cfg.Congested = budgetOf(cfg), func() bool { return m.linkFull }
	return New(cfg, func(_ int64, urgent bool) bool { return m.held < heldLimit || urgent && m.held == heldLimit })
}

// load is what a closed loop of requests has seen since the last reset.
type load struct {
	served, rejected int
	cost             int64
	slowest          time.Duration
}

// loop keeps n requests under way.
func (m *model) loop(c *Controller, r Request, n int, l *load) {
	var send func()
	rejected := func() { l.rejected++; m.after(50*time.Millisecond, send) }
	send = func() {
		began := m.now
		t, err := c.Submit(r)
		if err != nil {
			rejected()
			return
		}
		t.WhenDecided(func(err error) {
			if err != nil {
				rejected()
				return
			}
			m.free = max(m.free, m.now) + time.Duration(r.cost)*time.Second/time.Duration(m.bytesPerSecond)
			m.after(m.free-m.now+m.delay, func() {
				t.Done(true)
				l.served, l.cost, l.slowest = l.served+1, l.cost+r.cost, max(l.slowest, m.now-began)
				send()
			})
		})
	}
	for range n {
		send()
	}
}

func put(principal string, connection uint64, size int) Request {
	return forKeys(mvcc.Client{Principal: principal, Connection: connection}, &mvcc.Request{Put: &pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)}})
}

func listOf(principal string) Request {
	return forKeys(mvcc.Client{Principal: principal}, &mvcc.Request{Range: &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}})
}

func submit(t *testing.T, c *Controller, r Request) *Ticket {
	t.Helper()
	ticket, err := c.Submit(r)
	if err != nil {
		t.Fatal(err)
	}
	return ticket
}

func TestBulkWritersKeepTheirThroughputAndLeaveNoQueue(t *testing.T) {
	for _, nodes := range []int{1, 3, 7} {
		for _, delay := range []time.Duration{0, 10 * time.Millisecond, 100 * time.Millisecond} {
			t.Run(fmt.Sprintf("%d nodes, %v", nodes, delay), func(t *testing.T) {
				m := &model{bytesPerSecond: 100e6, delay: delay}
				var bulk, quiet load
				for i := range nodes {
					c := m.node(Config{})
					m.loop(c, put("bulk", 1, 400e3), 100, &bulk)
					if i == 0 {
						m.loop(c, put("bulk", 1, 100), 1, &quiet)
					}
					m.run(time.Second) // a latecomer takes the others' queue for its baseline
				}
				m.run(2 * time.Minute)
				bulk, quiet = load{}, load{}
				m.run(20 * time.Second)
				if rate := bulk.cost / 20; rate < m.bytesPerSecond*7/10 {
					t.Errorf("the bulk writers get %d bytes per second", rate)
				}
				// Without admission it would wait 400 ms per node.
				if bound := 2*delay + time.Duration(nodes)*20*time.Millisecond; quiet.slowest > bound || quiet.rejected > 0 {
					t.Errorf("the quiet client waits %v, more than %v, or is rejected %d times", quiet.slowest, bound, quiet.rejected)
				}
			})
		}
	}
}

func TestWindowFollowsAChangeOfTheDelay(t *testing.T) {
	m := &model{bytesPerSecond: 100e6}
	var bulk load
	m.loop(m.node(Config{}), put("a", 1, 400e3), 100, &bulk)
	m.run(10 * time.Second)
	m.delay = 100 * time.Millisecond
	m.run(15 * time.Second)
	bulk = load{}
	m.run(10 * time.Second)
	if rate := bulk.cost / 10; rate < m.bytesPerSecond*7/10 {
		t.Errorf("%d bytes per second", rate)
	}
}

func TestPrincipalsAndTheirConnectionsShareByCost(t *testing.T) {
	m := &model{bytesPerSecond: 100e6}
	c := m.node(Config{})
	var large, small, first, others load
	m.loop(c, put("large", 1, 1<<20), 20, &large)
	m.loop(c, put("small", 2, 40<<10), 200, &small)
	m.loop(c, put("many", 3, 200<<10), 50, &first)
	for i := range uint64(9) {
		m.loop(c, put("many", 4+i, 200<<10), 2, &others)
	}
	m.run(30 * time.Second)
	total := float64(large.cost + small.cost + first.cost + others.cost)
	for name, share := range map[string]struct {
		got  int64
		want float64
	}{"large": {large.cost, 1. / 3}, "small": {small.cost, 1. / 3}, "first": {first.cost, 1. / 30}, "others": {others.cost, 9. / 30}} {
		if got := float64(share.got) / total; got < share.want*0.9 || got > share.want*1.1 {
			t.Errorf("%s has %.3f, want %.3f", name, got, share.want)
		}
	}
}

func TestStuckRequestsDoNotCloseALane(t *testing.T) {
	m := &model{}
	c := m.node(Config{})
	for range 1000 {
		submit(t, c, put("on a range without a leader", 1, 0))
	}
	admitted := false
	submit(t, c, put("healthy", 2, 0)).WhenDecided(func(err error) { admitted = err == nil })
	if m.run(stuckAfter + tick); !admitted {
		t.Error("the healthy client still waits")
	}
}

func TestShortDeadlinesDoNotRefillTheWindow(t *testing.T) {
	m := &model{}
	c := m.node(Config{})
	const deadline, attempts = 20 * time.Millisecond, 100
	for range attempts {
		ticket := submit(t, c, put("hasty", 1, 400e3))
		m.run(deadline)
		ticket.Abandon()
	}
	m.run(stuckAfter)
	if stats, held := c.Stats(); stats[BulkWrite].Admitted > attempts/2 || held != 0 {
		t.Errorf("%d writes were admitted, and %d bytes remain", stats[BulkWrite].Admitted, held)
	}
}

func TestRequestsAreRejectedBeforeTheirDeadlines(t *testing.T) {
	m := &model{bytesPerSecond: 10e6}
	c := m.node(Config{})
	var heavy load
	m.loop(c, put("heavy", 1, 400e3), 60, &heavy) // 2.4 s of work
	m.run(5 * time.Second)
	if heavy.rejected > 0 {
		t.Errorf("%d requests that could be served in time were rejected", heavy.rejected)
	}
	hurried := put("heavy", 1, 400e3)
	hurried.Patience = time.Second
	if err := m.outcome(t, c, hurried); !errors.Is(err, ErrOverloaded) {
		t.Errorf("behind its own backlog: %v", err)
	}
	hurried.Client.Principal = "light"
	if err := m.outcome(t, c, hurried); err != nil {
		t.Errorf("beside another's backlog: %v", err)
	}

	m.loop(c, put("heavy", 1, 400e3), 500, &heavy)
	m.run(10 * time.Second)
	if heavy.rejected == 0 || heavy.slowest > 4*time.Second {
		t.Errorf("%d requests were rejected, and one took %v", heavy.rejected, heavy.slowest)
	}
}

// outcome returns what admission has decided just before a request's deadline.
func (m *model) outcome(t *testing.T, c *Controller, r Request) error {
	outcome, ticket := errors.New("still waiting"), submit(t, c, r)
	ticket.WhenDecided(func(err error) {
		outcome = err
		ticket.Done(false)
	})
	m.run(r.Patience - 1)
	return outcome
}

func TestAMillionRequestsLeaveMemoryForOthers(t *testing.T) {
	const limit = 32 << 20
	c := (&model{}).node(Config{MaxBytes: limit})
	flood := put("heavy", 1, 400e3)
	for range 1_000_000 {
		_, _ = c.Submit(flood)
	}
	if _, held := c.Stats(); held > limit*4/5 {
		t.Errorf("%d bytes are held", held)
	}
	for _, r := range []Request{put("light", 2, 400e3), put("heavy", 3, 400e3), put("heavy", 1, 100)} {
		submit(t, c, r)
	}
}

func TestManyConnectionsLeaveMemoryForAnotherLane(t *testing.T) {
	c := (&model{}).node(Config{MaxBytes: 32 << 20})
	bulk, lists := put("host", 0, 400e3), listOf("host")
	for i := range uint64(10_000) {
		bulk.Client.Connection, lists.Client.Connection = i, i
		_, _ = c.Submit(bulk)
		_, _ = c.Submit(lists)
	}
	for range 20 {
		submit(t, c, put("host", 1, 100))
	}
}

func TestRandomUseLeavesNothingBehind(t *testing.T) {
	for seed := range uint64(20) {
		rng, m := rand.New(rand.NewPCG(seed, 0)), &model{}
		c := m.node(Config{MaxBytes: 4 << 20, Window: 64 << 10, MaxWait: 200 * time.Millisecond})
		var open []*Ticket
		for range 3000 {
			switch n := rng.IntN(10); {
			case n < 5:
				r := put(fmt.Sprint(rng.IntN(3)), rng.Uint64N(3), rng.IntN(60<<10))
				r.Origin = Origin(rng.IntN(3))
				r.Spared = rng.IntN(8) == 0
				r.Tenant, r.Heavy = rng.IntN(2) == 0, rng.IntN(4) == 0
				if ticket, err := c.Submit(r); err == nil {
					open = append(open, ticket)
				}
			case n < 9 && len(open) > 0:
				i := rng.IntN(len(open))
				open[i].Done(n%2 == 0)
				open = slices.Delete(open, i, i+1)
			default:
				m.run(time.Duration(rng.IntN(20)) * time.Millisecond)
			}
		}
		for _, ticket := range open {
			ticket.Done(false)
		}
		m.run(stuckAfter)
		l := &c.lanes[BulkWrite]
		stats, held := c.Stats()
		busy := slices.ContainsFunc(stats[:], func(s LaneStats) bool { return s.InFlight != 0 || s.Waiting != 0 })
		if busy || l.unanswered.hostCost != 0 || l.unanswered.requests != 0 || len(l.heavy) > 0 || held != 0 || m.timers.Len() > 0 || c.memory.lanes[BulkWrite].connections.Total() != 0 {
			t.Fatalf("seed %d: %+v, %d bytes, %d timers", seed, stats, held, m.timers.Len())
		}
	}
}

func TestOnlyLargeReadsTakeTurns(t *testing.T) {
	c := (&model{}).node(Config{Cores: 2})
	// A scanner that would wait gets the context's error instead.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	scan := func(s *Scanner, rows int) error {
		for range rows {
			if err := s.Scanned(&mvccpb.KeyValue{Value: make([]byte, 4<<10)}); err != nil {
				return err
			}
		}
		return nil
	}
	long := submit(t, c, listOf("a")).Scanner(t.Context())
	if err := scan(long, 10_000); err != nil {
		t.Fatal(err)
	}
	if err := scan(submit(t, c, listOf("a")).Scanner(ctx), 5); err != nil {
		t.Errorf("a small list waits for a long one: %v", err)
	}
	if err := scan(submit(t, c, listOf("b")).Scanner(ctx), 100); !errors.Is(err, context.Canceled) {
		t.Errorf("a second scan runs on the last core: %v", err)
	}
	long.Pause()
	if _, held := c.Stats(); held < 3*requestBytes {
		t.Errorf("three reads hold %d bytes", held)
	}
	if err := scan(submit(t, c, listOf("b")).Scanner(ctx), 100); err != nil {
		t.Errorf("a scan waits for one that has paused: %v", err)
	}
}

func TestFetchesOfLargeReadsTakeTurns(t *testing.T) {
	c := (&model{}).node(Config{Cores: 2})
	large := func() *Scanner {
		s := submit(t, c, listOf("a")).Scanner(t.Context())
		if err := s.Scanned(&mvccpb.KeyValue{Value: make([]byte, sliceBytes)}); err != nil {
			t.Fatal(err)
		}
		s.Pause()
		return s
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	// Each fetch begins the next one while it is in flight, until one would have to wait.
	inFlight, small := 0, false
	var fetch func() int
	fetch = func() int {
		if inFlight++; inFlight < 100 && large().Fetch()(ctx, fetch) != nil {
			_ = submit(t, c, listOf("a")).Scanner(ctx).Fetch()(ctx, func() int { small = true; return 0 })
		}
		return sliceBytes
	}
	if err := large().Fetch()(ctx, fetch); err != nil || inFlight != 2 || !small {
		t.Errorf("%d chunks were in flight, and a small list passed them: %t (%v)", inFlight, small, err)
	}
	if lanes, _ := c.Stats(); lanes[Fetch].InFlight != 0 || lanes[Fetch].Waiting != 0 {
		t.Errorf("the lane is left with %+v", lanes[Fetch])
	}
}

func TestBackgroundWorkYieldsButNeverStops(t *testing.T) {
	m := &model{}
	c := m.node(Config{})
	want := func(when string, factor time.Duration) {
		t.Helper()
		if got := c.Yield(time.Millisecond); got != factor*time.Millisecond {
			t.Errorf("%s: a pause of %v", when, got)
		}
	}
	first := submit(t, c, put("a", 1, 1<<20))
	want("while nobody waits", 0)
	second := submit(t, c, put("a", 1, 1<<20))
	want("while a client waits", 3)
	c.cfg.Background.Repairing()
	want("during a repair too", 7)
	first.Done(true)
	second.Done(true)
	m.run(time.Second)
	want("afterwards", 0)
}

func BenchmarkUncontended(b *testing.B) {
	start := time.Now()
	cfg := Config{Now: func() time.Duration { return time.Since(start) }}
	cfg.Background, cfg.Congested = budgetOf(cfg), func() bool { return false }
	c := New(cfg, func(int64, bool) bool { return true })
	req := &mvcc.Request{Put: &pb.PutRequest{Key: []byte("k")}}
	for b.Loop() {
		t, _ := c.Submit(forKeys(mvcc.Client{Principal: "127.0.0.1", Connection: 1}, req))
		t.Done(true)
	}
}

func forKeys(client mvcc.Client, req *mvcc.Request) Request {
	req.Classify(client)
	return ForKeys(req)
}

func budgetOf(cfg Config) *workbudget.Budget {
	return workbudget.New(cfg.Now, new(monitor.Monitor), 2)
}

func TestAProxyAdmitsMoreForMoreMembers(t *testing.T) {
	admitted := func(cfg Config, members ...int) (n int) {
		c := new(model).node(cfg)
		for _, m := range members {
			c.StandFor(m)
		}
		for submit(t, c, put("", 1, 0)).Immediate() {
			n++
		}
		return n
	}
	member := admitted(Config{})
	if one, three, nine := admitted(Config{}, 1), admitted(Config{}, 3), admitted(Config{}, 9); one != member || three != member || nine/member != 3 {
		t.Errorf("a member admits %d puts, and a proxy for one, three and nine members %d, %d and %d", member, one, three, nine)
	}
	small := Config{MaxBytes: 16 << 20}
	if n := admitted(small, 100); int64(n)*requestCost > small.MaxBytes/8 {
		t.Errorf("a proxy with little memory admits %d puts", n)
	}
}
