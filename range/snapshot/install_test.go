package snapshot

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// pair returns a node with two ranges, and one that lags behind it.
func pair(t testing.TB) (a, b *node) {
	a, b = newNode(t, 1), newNode(t, 2)
	for _, n := range []*node{a, b} {
		n.begin(descriptor(1, 1, "", "m"), 1)
		n.begin(descriptor(2, 1, "m", ""), 1)
		random(n, rand.New(rand.NewPCG(1, 4)), 2, 40, 1, 2)
	}
	random(a, rand.New(rand.NewPCG(1, 5)), 41, 120, 1, 2)
	return a, b
}

// A crash leaves the old replica or the new one, whole, and never without what was
// written before: neither this replica's vote nor the other range's log and state.
func TestCrashDuringInstall(t *testing.T) {
	for _, at := range []string{"", "synced", "ingested", "finished"} {
		for _, percent := range []int{0, 50, 100} {
			t.Run(fmt.Sprintf("%s/%d", at, percent), func(t *testing.T) {
				a, b := pair(t)
				a.compact(90)
				in := b.take(a.chunks(1))
				// Written and not synced before the install.
				random(b, rand.New(rand.NewPCG(1, 6)), 121, 140, 2)
				other := b.log(2).String()
				own := b.ownRows(in)
				clone := func() *vfs.MemFS {
					return b.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(1, 1))})
				}
				var crashed *vfs.MemFS
				if at == "" {
					crashed = clone()
				}
				in.step = func(step string) {
					if step == at {
						crashed = clone()
					}
				}
				must(t, in.Install(b.db, b.store, own))
				must(t, b.db.Close())
				b.fs = crashed
				b.open()
				recovered, err := Recover(b.db, b.store, []uint64{1, 2})
				must(t, err)
				saved, err := replica.Load(b.db, 1)
				must(t, err)
				if isNew := at == "ingested" || at == "finished"; isNew != (saved.Resolved > 60) && percent == 0 {
					t.Fatalf("crash at %q: resolved %d", at, saved.Resolved)
				}
				if saved.Resolved > 60 {
					same(t, a, b, 1, 90, 120, 1, 2)
					if l := b.log(2); l.String() != other {
						t.Errorf("the ingest is there, and of the other range %s, not %s", l, other)
					}
				} else {
					if at == "" { // afterwards nothing below the floor is read
						b.observe(saved.Descriptor.Span(), 2, saved.Resolved, 1, 2)
					}
					if len(recovered) != 0 {
						t.Errorf("recovered %v", recovered)
					}
					if b.rows(durable.GroupKey(1, durable.KindRestored), durable.GroupKey(1, durable.KindRestored+1)) != "" {
						t.Error("marked as restored")
					}
				}
				// Either way another one can come.
				in = b.incoming("again")
				for _, c := range a.chunks(1) {
					must(t, in.Take(c))
				}
				must(t, in.Install(b.db, b.store, b.ownRows(in)))
				same(t, a, b, 1, 90, 120, 1, 2)
			})
		}
	}
}

// The promises of the replica that was here stay.
func TestInstallKeepsTheVote(t *testing.T) {
	a, b := pair(t)
	l := b.log(1)
	batch := b.db.NewBatch()
	_, err := l.SetHardState(batch, raftlog.HardState{Term: 9, Vote: 2, Commit: l.HardState().Commit})
	must(t, err)
	must(t, b.db.Apply(batch, pebble.NoSync))
	must(t, batch.Close())
	b.install(a, 1)
	b.crash()
	if hs := b.log(1).HardState(); hs.Term != 9 || hs.Vote != 2 {
		t.Errorf("%+v", hs)
	}
}

// What the sender has forgotten is forgotten at the receiver, in that range alone, also
// after a start, until the whole node has forgotten as much.
func TestFloorOfASnapshot(t *testing.T) {
	a, b := pair(t)
	a.compact(100)
	b.install(a, 1)
	x, y := rangepb.Span{End: []byte("m")}, rangepb.Span{Start: []byte("m")}
	check := func(when string, floor int64) {
		t.Helper()
		if got := b.store.Floor(x.Start, x.End); got != floor {
			t.Errorf("%s: complete from %d on", when, got)
		}
		if got := b.store.Forgotten(); b.store.Floor(y.Start, y.End) != got {
			t.Errorf("%s: the other range is complete from %d on, forgotten is %d", when, b.store.Floor(y.Start, y.End), got)
		}
		below, err := b.store.Latest().At(floor - 1)
		if err == nil {
			_, err = below.Get(x.Start)
		}
		if !errors.Is(err, mvcc.ErrCompacted) {
			t.Errorf("%s: a read at %d: %v", when, floor-1, err)
		}
		if err := history.Events(b.store, nil, []byte("m"), floor-2, floor, false, func(mvcc.Event) (bool, error) { return true, nil }); !errors.Is(err, mvcc.ErrCompacted) {
			t.Errorf("%s: events from %d on: %v", when, floor-1, err)
		}
		if v, err := b.store.View(floor); err != nil {
			t.Errorf("%s: a read at %d: %v", when, floor, err)
		} else {
			if _, err := v.Count(nil, nil); err != nil {
				t.Errorf("%s: a count at %d: %v", when, floor, err)
			}
			must(t, v.Close())
		}
	}
	check("installed", 100)
	same(t, a, b, 1, 100, 120, 1, 2)
	must(t, b.db.LogData(nil, pebble.Sync))
	b.crash()
	check("after a start", 100)
	same(t, a, b, 1, 100, 120, 1, 2)
	// The other range catches up. Its counts were never touched.
	random(b, rand.New(rand.NewPCG(1, 5)), 41, 120, 2)
	if got, want := b.observe(y, 100, 120, 1, 2), a.observe(y, 100, 120, 1, 2); got != want {
		t.Errorf("the other range has\n%swant\n%s", got, want)
	}
	b.compact(80)
	check("forgotten less", 100)
	b.compact(110)
	check("forgotten more", 110)
	if rows := b.rows([]byte{6, 'g'}, []byte{6, 'h'}); strings.Contains(rows, fmt.Sprintf("%x", "gap.")) {
		t.Errorf("rows of gaps are left: %s", rows)
	}
	if left, err := history.Garbage(b.store); err != nil || left != 0 {
		t.Errorf("%d versions are garbage, %v", left, err)
	}
	a.compact(110)
	same(t, a, b, 1, 110, 120, 1, 2)
}

// The replica has a span of before a split. What it loses is gone, so that the range that
// it went to may come.
func TestSnapshotBehindASplit(t *testing.T) {
	a, b := newNode(t, 1), newNode(t, 2)
	wide := descriptor(1, 1, "", "")
	b.begin(wide, 1)
	for rev := int64(2); rev < 20; rev++ {
		b.write(1, rev, put(fmt.Sprintf("%s%d", []string{"a", "p"}[rev%2], rev), "v", 0))
	}
	a.begin(descriptor(1, 2, "", "m"), 1)
	a.begin(descriptor(2, 1, "m", ""), 1)
	random(a, rand.New(rand.NewPCG(1, 5)), 2, 60, 1, 2)
	b.install(a, 1)
	same(t, a, b, 1, 2, 60, 1, 2)
	if left := b.versions(rangepb.Span{Start: []byte("m")}); left != "" {
		t.Errorf("of the other half is left:\n%s", left)
	}
	if n, err := b.store.Latest().Count([]byte("m"), nil); err != nil || n != 0 {
		t.Errorf("%d keys counted there, %v", n, err)
	}
	b.boundaries(descriptor(1, 2, "", "m"))
	b.install(a, 2)
	same(t, a, b, 2, 2, 60, 1, 2)
	same(t, a, b, 1, 2, 60, 1, 2)
	must(t, b.db.LogData(nil, pebble.Sync))
	b.crash()
	same(t, a, b, 2, 2, 60, 1, 2)
	// A snapshot of before the split has more than the replica: it is an error.
	in := a.take(b.chunks(1))
	must(t, in.Discard())
	c := newNode(t, 2)
	c.begin(descriptor(1, 2, "", "c"), 1)
	in = c.take(a.chunks(1))
	if err := in.Install(c.db, c.store, c.ownRows(in)); err == nil {
		t.Error("a wider span was installed")
	}
}

// A deletion of a span that is not written out keeps a snapshot from being installed, until it is.
func TestPendingDeletionsAreWaitedFor(t *testing.T) {
	a, b := pair(t)
	b.deleteSpan(1, 41, "a", "b")
	in := b.take(a.chunks(1))
	own := b.ownRows(in)
	if err := in.Install(b.db, b.store, own); !errors.Is(err, ErrPending) {
		t.Errorf("it was installed: %v", err)
	}
	b.materialise()
	must(t, in.Install(b.db, b.store, own))
	same(t, a, b, 1, 2, 120, 1, 2)
}

// The meta group has rows of its own alone.
func TestSnapshotOfTheMetaGroup(t *testing.T) {
	a, b := newNode(t, 1), newNode(t, 2)
	for _, n := range []*node{a, b} {
		batch := n.db.NewBatch()
		must(t, raftlog.Bootstrap(n.db, batch, durable.MetaGroupID, []uint64{1, 2}, nil))
		must(t, batch.Set(append(durable.GroupKey(durable.MetaGroupID, durable.KindState), fmt.Sprint("row of ", n.id)...), []byte("v"), nil))
		must(t, n.db.Apply(batch, pebble.Sync))
		must(t, batch.Close())
	}
	a.apply(durable.MetaGroupID, 5, nil)
	b.install(a, durable.MetaGroupID)
	state := func(n *node) string {
		return n.rows(durable.GroupKey(durable.MetaGroupID, durable.KindState), durable.GroupKey(durable.MetaGroupID, durable.KindState+1))
	}
	if state(a) != state(b) {
		t.Errorf("%s and %s", state(a), state(b))
	}
	b.crash()
	if l := b.log(durable.MetaGroupID); state(a) != state(b) || l.Bytes() != 0 {
		t.Errorf("%s and %s, %s", state(a), state(b), l)
	}
}

// Writes to other ranges go on while one is installed.
func TestOtherRangesGoOnDuringAnInstall(t *testing.T) {
	a, b := pair(t)
	in := b.take(a.chunks(1))
	own := b.ownRows(in)
	rev := int64(121)
	in.step = func(string) {
		for range 20 {
			b.write(2, rev, put(fmt.Sprint("p", rev%30), "during", 1))
			rev++
		}
	}
	must(t, in.Install(b.db, b.store, own))
	same(t, a, b, 1, 2, 120, 1, 2)
	resp, err := mvcc.EvaluateRange(b.store.Latest(), &mvcc.Request{Range: &pb.RangeRequest{Key: []byte("p"), RangeEnd: []byte("q"), CountOnly: true}}, mvcc.Env{}.Response)
	must(t, err)
	scanned := int64(0)
	must(t, b.store.Latest().Scan([]byte("p"), []byte("q"), mvcc.ScanOptions{}, countRows(&scanned)))
	if resp.Count != scanned {
		t.Errorf("%d keys are counted, %d are there", resp.Count, scanned)
	}
}

func TestSpansOfANode(t *testing.T) {
	span := func(start, end string) rangepb.Span { return rangepb.Span{Start: []byte(start), End: []byte(end)} }
	if err := CheckSpans(map[uint64]rangepb.Span{1: span("", "m"), 2: span("k", "")}); !errors.Is(err, ErrOverlap) {
		t.Errorf("overlapping replicas: %v", err)
	}
	owned := map[uint64]rangepb.Span{1: span("", "m"), 3: span("t", "")}
	must(t, CheckSpans(owned))
	s := NewSpans(func() map[uint64]rangepb.Span { return owned })
	must(t, s.Reserve(2, span("m", "t")))
	if err := s.Reserve(2, span("m", "t")); !errors.Is(err, ErrOverlap) {
		t.Errorf("two snapshots of a range: %v", err)
	}
	if err := s.Reserve(4, span("l", "m")); !errors.Is(err, ErrOverlap) {
		t.Errorf("keys of another replica: %v", err)
	}
	if err := s.Reserve(4, span("p", "q")); !errors.Is(err, ErrOverlap) {
		t.Errorf("keys of another snapshot: %v", err)
	}
	owned[1] = span("", "f") // a split is applied
	must(t, s.Reserve(4, span("f", "m")))
	s.Release(4)
	s.Release(2)
	must(t, s.Reserve(5, span("n", "o")))
}
