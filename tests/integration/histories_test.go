package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/history"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// checkLimit bounds porcupine's search: the histories here take it seconds.
const checkLimit = 5 * time.Minute

// workload is a run of many clients.
type workload struct {
	ks                keyspace
	clients, requests int // requests of each client
	watchers          int // goroutines that open streams
	splits            int
	// proxy has every second client, and all watchers, ask a proxy without data.
	proxy bool
	// breaks is how often its connections to the node are broken.
	breaks int
	// nodes of the cluster, over which clients and watchers are spread; leaders of ranges are
	// transferred between them all the time. 0: one node.
	nodes int
	// faults are done one after the other, at even distances in requests.
	faults []func(rec *recorder, n *testcluster.Node)
}

// layout is how many nodes and ranges a test begins with.
type layout struct {
	nodes int
	ks    keyspace
}

func (l layout) String() string { return fmt.Sprintf("nodes=%d,ranges=%d", l.nodes, l.ks.ranges) }

// clusterLayouts are those of several nodes, whose leaders move all the time. Two of five nodes
// hold no replica.
var clusterLayouts = []layout{
	{3, keyspace{ranges: 1, keysPerRange: 32}},
	{3, keyspace{ranges: 7, keysPerRange: 6}},
	{3, keyspace{ranges: 100, keysPerRange: 2}},
	{5, keyspace{ranges: 16, keysPerRange: 2}},
}

// TestConcurrentHistories: many clients on many ranges, while these are split,
// see one etcd: the KV history is checked by porcupine and against the watch
// over everything, and every watch for history/W1 to history/W9.
func TestConcurrentHistories(t *testing.T) {
	if testing.Short() {
		w := workload{ks: keyspace{ranges: 7, keysPerRange: 6}, clients: 9, requests: 30, watchers: 3, splits: 10, nodes: 3}
		w.run(t).check(t)
		return
	}
	t.Run("while nothing fails", func(t *testing.T) {
		w := workload{ks: keyspace{ranges: 64, keysPerRange: 3}, clients: 16, requests: 250, watchers: 8, splits: 40}
		rec := w.run(t)
		rec.run.Dense = true
		for _, o := range rec.run.Ops {
			if o.Outcome == history.Unknown {
				t.Errorf("an error though nothing failed: %v", o)
			}
		}
		rec.check(t)
	})
	// A proxy without data reaches every range on the node.
	t.Run("through a proxy without data", func(t *testing.T) {
		w := workload{ks: keyspace{ranges: 32, keysPerRange: 3}, clients: 16, requests: 200, watchers: 8, splits: 20, proxy: true}
		rec := w.run(t)
		rec.run.Dense = true
		for _, o := range rec.run.Ops {
			if o.Outcome == history.Unknown {
				t.Errorf("an error though nothing failed: %v", o)
			}
		}
		rec.check(t)
	})
	t.Run("through a proxy whose connections break", func(t *testing.T) {
		w := workload{ks: keyspace{ranges: 16, keysPerRange: 4}, clients: 16, requests: 200, watchers: 4, splits: 20, proxy: true, breaks: 8}
		w.run(t).check(t)
	})
	for _, l := range clusterLayouts {
		t.Run(l.String(), func(t *testing.T) {
			w := workload{ks: l.ks, clients: 15, requests: 50, watchers: 6, splits: 20, nodes: l.nodes}
			rec := w.run(t)
			for _, o := range rec.run.Ops {
				if o.Outcome == history.Unknown {
					t.Errorf("an error though nothing failed: %v", o)
				}
			}
			rec.check(t)
		})
	}
	// A clean stop leaves no gap (R2).
	t.Run("over clean restarts", func(t *testing.T) {
		restart := func(_ *recorder, n *testcluster.Node) {
			n.Close()
			n.Restart()
		}
		w := workload{ks: keyspace{ranges: 16, keysPerRange: 4}, clients: 16, requests: 200, watchers: 4, splits: 20,
			faults: []func(*recorder, *testcluster.Node){restart, restart, restart}}
		rec := w.run(t)
		rec.run.Dense = true
		rec.check(t)
	})
	t.Run("over kills", func(t *testing.T) {
		kill := func(rec *recorder, n *testcluster.Node) {
			crash := history.Crash{Down: rec.now()}
			n.Kill()
			n.Restart()
			crash.Up = rec.now()
			rec.run.Crashes = append(rec.run.Crashes, crash)
		}
		w := workload{ks: keyspace{ranges: 16, keysPerRange: 4}, clients: 16, requests: 200, watchers: 4, splits: 20,
			faults: []func(*recorder, *testcluster.Node){kill, kill, kill}}
		w.run(t).check(t)
	})
}

// server is what clients ask: a node, or a proxy.
type server interface{ Client() *clientv3.Client }

func (w *workload) run(t *testing.T) *recorder {
	opt := testcluster.Options{Splits: w.ks.splits()}
	var nodes []*testcluster.Node
	if w.nodes > 1 {
		nodes = testcluster.StartCluster(t, w.nodes, opt).Nodes
	} else {
		nodes = []*testcluster.Node{testcluster.Start(t, opt)}
	}
	n := nodes[0]
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	seed := rand.Uint64() // of what is asked; not of what happens at the same time
	t.Logf("seed %d", seed)
	rec := &recorder{}
	rec.splits.Store(int64(w.splits))

	final := &finalRevision{known: make(chan struct{})}
	asked := func(client int) server { return nodes[client%len(nodes)] }
	var proxy *testcluster.Dataless
	if w.proxy {
		proxy = testcluster.StartDataless(t, n, testcluster.DatalessOptions{ChunkBytes: 500})
		asked = func(client int) server {
			if client%2 == 0 {
				return proxy
			}
			return n
		}
	}
	var watching sync.WaitGroup
	watching.Go(func() { watchEverything(ctx, t, rec, asked(0), final) })
	for i := range w.watchers {
		watching.Go(func() {
			watchRandomly(ctx, t, rec, asked(2*i), w.ks, "watch"+string(rune('A'+i)), seed+uint64(i), len(w.faults)+w.breaks > 0, final.known, final.get)
		})
	}
	var asking sync.WaitGroup
	for i := range w.clients {
		c := newKVClient(rec, asked(i), w.ks, i, seed)
		asking.Go(func() {
			for range w.requests {
				c.act(ctx, t)
			}
		})
	}
	if w.nodes > 1 {
		defer testcluster.MoveLeaders(t, nodes, seed)()
	}
	all := int64(w.clients * w.requests)
	for i, fault := range w.faults {
		at := all * int64(i+1) / int64(len(w.faults)+1) * 8 / 10 // what is no request does not count
		testcluster.Wait(t, func() string { return "requests before a fault" }, func() bool { return rec.asked.Load() >= at })
		fault(rec, n)
	}
	for i := range w.breaks {
		at := all * int64(i+1) / int64(w.breaks+1) * 8 / 10
		testcluster.Wait(t, func() string { return "requests before connections break" }, func() bool { return rec.asked.Load() >= at })
		proxy.Break()
	}
	asking.Wait()

	resp, err := n.Client().Get(ctx, "none")
	if err != nil {
		t.Fatal(err)
	}
	final.set(resp.Header.Revision)
	watching.Wait()
	rec.run.Revision = resp.Header.Revision
	return rec
}

// check checks the whole run.
func (r *recorder) check(t *testing.T) {
	t.Helper()
	events, refused, unknown := 0, 0, 0
	for _, w := range r.run.Watches {
		for _, resp := range w.Responses {
			events += len(resp.Events)
		}
	}
	for _, o := range r.run.Ops {
		switch o.Outcome {
		case history.Refused:
			refused++
		case history.Unknown:
			unknown++
		}
	}
	t.Logf("%d requests, %d refused, %d unknown, revision %d, %d watches with %d events",
		len(r.run.Ops), refused, unknown, r.run.Revision, len(r.run.Watches), events)
	for _, err := range history.Check(&r.run) {
		t.Error(err)
	}
	if err := history.Linearizable(&r.run, checkLimit); err != nil {
		t.Error(err)
	}
}

// finalRevision is the revision at the end of a run, once it is known.
type finalRevision struct {
	known chan struct{}
	rev   int64
}

func (f *finalRevision) set(rev int64) {
	f.rev = rev
	close(f.known)
}

// get waits for it.
func (f *finalRevision) get() int64 {
	<-f.known
	return f.rev
}

// watchEverything records the watch over everything, with clientv3, which
// resumes it when it breaks.
func watchEverything(ctx context.Context, t *testing.T, rec *recorder, n server, final *finalRevision) {
	c := n.Client()
	ch := c.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(1), clientv3.WithProgressNotify())
	known := final.known
	last := int64(-1)
	var overdue <-chan time.Time
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	for {
		select {
		case <-known:
			known, last, overdue = nil, final.get(), time.After(deadline.Limit)
			if rec.seen.Load() >= last {
				return
			}
		case <-overdue:
			t.Errorf("the watch did not reach revision %d", last)
			return
		case <-again.C:
			// A request is lost with the stream it was sent on.
			if err := c.RequestProgress(ctx); err != nil {
				t.Errorf("ask for progress: %v", err)
				return
			}
		case resp, ok := <-ch:
			if !ok || resp.Err() != nil {
				t.Errorf("the watch over everything ended after revision %d: %v", rec.seen.Load(), resp.Err())
				return
			}
			rec.run.Truth = append(rec.run.Truth, recordEvents(mvccEvents(resp.Events))...)
			rev := resp.Header.Revision
			if n := len(resp.Events); n > 0 {
				rev = resp.Events[n-1].Kv.ModRevision
			}
			rec.seen.Store(max(rev, rec.seen.Load()))
			if last >= 0 && rev >= last {
				return
			}
		}
	}
}

func mvccEvents(events []*clientv3.Event) []*mvccpb.Event {
	out := make([]*mvccpb.Event, len(events))
	for i, e := range events {
		out[i] = (*mvccpb.Event)(e)
	}
	return out
}
