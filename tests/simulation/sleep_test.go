package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// loads is how many replicas the nodes that are up have taken into memory so far, the meta
// group's left out.
func (w *world) loads() (n int) {
	for _, at := range w.nodes {
		if !at.down {
			n += int(at.core.Store.Stats().Loads) - 1
		}
	}
	return n
}

// pass lets time pass.
func (w *world) pass(t *testing.T, d time.Duration) {
	t.Helper()
	end := w.time.now + d
	w.time.after(d, func() {})
	w.until(t, 2*d, "time passes", func() bool { return w.time.now >= end })
}

// TestNodeCatchesUpWithASplitThatSleeps: a node that was down when a range was split, and
// that comes back when its halves sleep, has the keys of both when it is asked.
func TestNodeCatchesUpWithASplitThatSleeps(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1, IdleTicks: 11})
	w.put(t, w.nodes[0], "a")
	w.pass(t, 5*time.Second) // it has all of the left half
	victim := w.nodes[2]
	if err := victim.crashFor(20*time.Second, deathNoticed); err != nil {
		t.Fatal(err)
	}
	w.split(t, "m")
	w.put(t, w.nodes[0], "z")
	w.pass(t, 15*time.Second)
	for _, n := range w.nodes[:2] {
		if ids := n.core.Ranges.Loaded(); len(ids) != 0 {
			t.Errorf("node %d has ranges in memory that nobody uses: %d", n.index, ids)
		}
	}
	w.until(t, 10*time.Second, "the node is back", func() bool { return !victim.down })
	res := w.ask(t, victim, &mvcc.Request{Range: &pb.RangeRequest{Key: []byte("z")}})
	if len(res.Range.Kvs) != 1 {
		t.Errorf("the node reads %v", res.Range)
	}
}

// TestWatchWakesWhatItsNodeMissed: a node was down when a range was split, and got a snapshot of
// the left half, which took the place of all that it had. The right half sleeps, and nobody reads
// it: a watcher of its history has it sent all the same.
func TestWatchWakesWhatItsNodeMissed(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1, IdleTicks: 11, KeepEntries: 2, MaxLogBytes: 1})
	w.put(t, w.nodes[0], "z")
	w.pass(t, 5*time.Second)
	victim := w.nodes[2]
	if err := victim.crashFor(20*time.Second, deathNoticed); err != nil {
		t.Fatal(err)
	}
	w.split(t, "m")
	for range 100 {
		w.put(t, w.nodes[0], "a")
	}
	w.pass(t, 15*time.Second)
	w.until(t, 10*time.Second, "the node is back", func() bool { return !victim.down })
	w.put(t, w.nodes[0], "a")
	w.until(t, 10*time.Second, "a snapshot of the left half", func() bool {
		return !victim.core.Ranges.Readers.Have([]rangepb.Span{{Start: []byte("z")}})
	})
	var rev int64
	w.until(t, 10*time.Second, "the current revision", func() bool {
		if rev == 0 {
			victim.current(func(r, _ int64) { rev = r })
		}
		return rev > 0
	})
	watcher := victim.core.Watch.Open()
	watcher.Create(watch.CreateRequest{Start: []byte("z"), StartRevision: 2, Current: rev}, watch.AdmitAll)
	ended, end := context.WithCancel(t.Context())
	end()
	events := 0
	w.until(t, 20*time.Second, "the event", func() bool {
		victim.core.Watch.Step()
		victim.core.Watch.ReadHistory()
		out, err := watcher.Next(ended)
		if err != nil && !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		for _, r := range out {
			events += r.NumEvents()
		}
		return events > 0
	})
}

// TestSleepingRangesDoNotMindANodeThatDies: of ten thousand ranges that sleep none wakes
// when a node dies and comes back, whether the sequencer was there or not, and what one of
// them costs is paid when it is written to.
func TestSleepingRangesDoNotMindANodeThatDies(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	ranges := 10_000
	if testcluster.RaceDetector {
		ranges = 300
	}
	opt := Options{Seed: 1, Nodes: 3, Shards: 2, IdleTicks: 5}
	for i := 1; i < ranges; i++ {
		opt.Boundaries = append(opt.Boundaries, fmt.Appendf(nil, "%05d", i))
	}
	w := quiet(t, opt)
	w.until(t, time.Minute, "a sequencer", func() bool { return w.sequencer() != nil })
	// Some have been awake.
	const written = 5
	for i := range written {
		w.put(t, w.nodes[i%3], fmt.Sprintf("%05d", i*ranges/written))
	}
	if got := w.loads(); got != 3*written {
		t.Errorf("%d writes to as many ranges woke %d replicas", written, got)
	}
	w.pass(t, 3*time.Second)
	for _, n := range w.nodes {
		if ids := n.core.Ranges.Loaded(); len(ids) != 0 {
			t.Errorf("node %d has ranges in memory that nobody uses: %d", n.index, ids)
		}
	}
	for _, victim := range []*simNode{w.sequencer(), w.nodes[(w.sequencer().index+1)%3]} {
		before := w.loads() - (int(victim.core.Store.Stats().Loads) - 1)
		if err := victim.crashNoticed(deathNoticed); err != nil {
			t.Fatal(err)
		}
		w.until(t, 10*time.Second, "the node is back", func() bool { return !victim.down && w.sequencer() != nil })
		w.pass(t, 5*time.Second)
		if got := w.loads(); got != before {
			t.Errorf("node %d died: %d replicas woke", victim.index, got-before)
		}
	}
	before := w.loads()
	w.put(t, w.nodes[0], "00001")
	if got := w.loads() - before; got != 3 {
		t.Errorf("a write to one range woke %d replicas", got)
	}
}

// TestWriteAtTheMomentOfQuiescence: the followers have unloaded, and one campaigns when it is woken.
// The leader has not, and must not propose a write whose result that election would make ambiguous.
func TestWriteAtTheMomentOfQuiescence(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Shards: 1, IdleTicks: 11})
	unloaded := func(n *simNode) bool { return len(n.core.Ranges.Loaded()) == 0 }
	w.put(t, w.nodes[0], "k")
	for range 20 {
		leader := w.nodes[slices.IndexFunc(w.nodes, func(n *simNode) bool { return len(n.core.Ranges.Leads()) > 0 })]
		w.until(t, 10*time.Second, "a quiesced follower", func() bool { return slices.ContainsFunc(w.nodes, unloaded) })
		follower := w.nodes[slices.IndexFunc(w.nodes, unloaded)]
		deliver := w.net.deliver
		w.net.deliver = func(from, to int, msg any) { // The leader's calls come too late to prevent the election.
			all := msg.(*frame).messages
			late := func(m groupMessage) bool {
				return m.group == 1 && from == leader.index && (m.GetLogTerm() == 0 || len(m.GetEntries()) > 0)
			}
			if slices.ContainsFunc(all, late) {
				w.time.after(20*time.Millisecond, func() { deliver(from, to, msg) })
			} else {
				deliver(from, to, msg)
			}
		}
		follower.core.Ranges.Wake(1)
		written := w.start(t, leader, putOf("k", 0))
		w.until(t, time.Second, "the write", func() bool { return written() > 0 })
		w.net.deliver = deliver
		w.pass(t, tickInterval)
	}
}
