package counts

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
)

func TestCountIsExactAtEveryReadableRevision(t *testing.T) {
	for seed := range uint64(24) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { newHistoryTest(t, seed).run(400) })
	}
}

// historyTest drives an index and a model of a node with some ranges, whose
// revisions come in order within a range, but not over all of them, and whose
// process dies now and then.
type historyTest struct {
	t   *testing.T
	rng *rand.Rand

	opts      Options
	x         *Index
	m         *model
	e         *engine
	batches   map[string]*pebble.Batch // per range, not yet committed
	applied   []event                  // all there ever was, in the order it was applied
	rev       int64
	granted   map[string][]event // per range: what has a revision and is not applied
	bounds    []string           // where ranges begin
	keys      int
	forgotten int64
	// replacing is set from the start of a snapshot until it is counted.
	replacing bool
}

type event struct {
	key   string
	rev   int64
	delta int64
}

func newHistoryTest(t *testing.T, seed uint64) *historyTest {
	h := &historyTest{t: t, rng: rand.New(rand.NewPCG(seed, 1)), m: newModel(), bounds: []string{""}}
	h.opts.RunKeys = 4 + h.rng.IntN(12)
	h.opts.StepKeys, h.opts.PageRuns = 1+int(seed%3), []int{2, 4, 16, maxPageRuns}[seed%4]
	h.keys = []int{20, 200, 1000}[h.rng.IntN(3)]
	h.granted = map[string][]event{}
	h.batches = map[string]*pebble.Batch{}
	h.m.thresholds = []threshold{{}}
	for range 3 * (seed % 3) {
		h.m.thresholds = append(h.m.thresholds, threshold{start: h.key()})
	}
	slices.SortFunc(h.m.thresholds, func(a, b threshold) int { return strings.Compare(a.start, b.start) })
	h.m.thresholds = slices.Compact(h.m.thresholds)
	h.e = openEngine(t, vfs.NewCrashableMem())
	h.x, _ = h.e.load(t, 0, h.opts, h.m)
	h.commit(true)
	t.Cleanup(func() { _ = h.e.db.Close() })
	return h
}

func (h *historyTest) run(steps int) {
	for range steps {
		switch n := h.rng.IntN(100); {
		case n < 6:
			h.fill()
		case n < 44:
			h.write()
		case n < 46:
			h.deleteSpan()
		case n < 48:
			h.verify()
		case n < 50:
			h.forgetSpan()
		case n < 62:
			h.applyRange(h.bounds[h.rng.IntN(len(h.bounds))])
		case n < 67:
			h.commitRange(h.bounds[h.rng.IntN(len(h.bounds))])
		case n < 70:
			h.commit(h.rng.IntN(3) == 0)
		case n < 76:
			h.maintain()
		case n < 79:
			h.boundary()
		case n < 80:
			h.release()
		case n < 81:
			h.commit(false)
			h.e.checkpoint(h.t, h.x)
		case n < 83:
			h.forget()
		case n < 84:
			h.replace()
		case n < 88:
			h.crash()
		default:
			h.count(h.rng.IntN(4) > 0)
		}
		h.x.check(h.t)
	}
	h.settle()
	h.maintain()
	for range 50 {
		h.count(true)
	}
	for rev := h.forgotten; rev <= h.rev; rev++ {
		for i := range h.m.thresholds {
			start, end := h.tenant(i)
			h.compare(start, end, rev)
		}
		h.compare(nil, nil, rev)
	}
}

func (h *historyTest) key() string { return fmt.Sprintf("k%04d", h.rng.IntN(h.keys)) }

func (h *historyTest) rangeOf(key string) string {
	i, ok := slices.BinarySearch(h.bounds, key)
	if !ok {
		i--
	}
	return h.bounds[i]
}

func (h *historyTest) spanOf(r string) (start, end []byte) {
	if i := slices.Index(h.bounds, r); i+1 < len(h.bounds) {
		end = []byte(h.bounds[i+1])
	}
	return []byte(r), end
}

// tenant returns the span of a threshold.
func (h *historyTest) tenant(i int) (start, end []byte) {
	if i+1 < len(h.m.thresholds) {
		end = []byte(h.m.thresholds[i+1].start)
	}
	return []byte(h.m.thresholds[i].start), end
}

func (h *historyTest) batch(r string) *pebble.Batch {
	if h.batches[r] == nil {
		h.batches[r] = h.e.db.NewBatch()
	}
	return h.batches[r]
}

// stage puts the i-th event of its revision among the keys, to be committed with its range's batch.
func (h *historyTest) stage(e event, i int) {
	h.m.add(e.key, e.rev, e.delta)
	if h.m.hidden[e.key] == 0 {
		h.m.hidden[e.key] = e.rev
	}
	h.applied = append(h.applied, e)
	if err := h.batch(h.rangeOf(e.key)).Set(eventRow(e, i), []byte{byte(e.delta)}, nil); err != nil {
		h.t.Fatal(err)
	}
}

// deleteSpan ends all keys of a part of a range with one change.
func (h *historyTest) deleteSpan() {
	start := h.key()
	r := h.rangeOf(start)
	_, end := h.spanOf(r)
	if other := h.key(); other > start && h.rangeOf(other) == r {
		end = []byte(other)
	}
	h.applyRange(r)
	h.commitRange(r)
	h.rev++
	rev := h.rev
	apply(h.t, h.x, h.batch(r), rev, Change{Key: []byte(start), End: end, Live: func(start, end []byte) (int64, error) {
		return h.m.count(start, end, rev-1), nil
	}})
	for _, key := range h.m.sorted([]byte(start), end) {
		if h.m.live(key) {
			h.stage(event{key, rev, -1}, 0)
		}
	}
}

// verify checks a run at the newest revision up to which its range is committed.
func (h *historyTest) verify() {
	key := h.key()
	r, rev := h.rangeOf(key), h.rev
	if list := h.granted[r]; list != nil {
		rev = list[0].rev - 1
	}
	for key, hidden := range h.m.hidden {
		if h.rangeOf(key) == r {
			rev = min(rev, hidden-1)
		}
	}
	if _, differed, err := h.x.Verify([]byte(key), rev, h.m); differed || err != nil {
		h.t.Fatalf("the run of %q at %d differs: %t, %v", key, rev, differed, err)
	}
}

// write gives one revision to changes in one or more ranges; they are applied
// there at once or later.
func (h *historyTest) write() {
	h.rev++
	changes := map[string][]event{}
	n := 1 + h.rng.IntN(3)
	if h.rng.IntN(10) == 0 {
		n = 30
	}
	base, step := h.rng.IntN(h.keys), 1-2*h.rng.IntN(2)
	near := h.rng.IntN(2) == 0
	for i := range n {
		key := h.key()
		if near {
			key = fmt.Sprintf("k%04d", (base+i*step+h.keys)%h.keys)
		}
		r := h.rangeOf(key)
		live := h.m.live(key)
		for _, e := range slices.Concat(h.granted[r], changes[r]) {
			if e.key == key {
				live = e.delta > 0
			}
		}
		delta := int64(1)
		if live {
			delta = -1
		}
		changes[r] = append(changes[r], event{key, h.rev, delta})
	}
	for _, r := range h.bounds {
		if list := changes[r]; list != nil {
			h.granted[r] = append(h.granted[r], list...)
			if h.rng.IntN(5) > 0 {
				h.applyRange(r)
			}
		}
	}
}

// fill changes neighbouring keys in order, and counts around them at the revision just written.
// Only such a count leaves steps: one at an older revision or at the newest state does not.
func (h *historyTest) fill() {
	h.settle()
	name := func(i int) string { return fmt.Sprintf("k%04d", max(i, 0)) }
	at, direction := h.rng.IntN(h.keys), 1-2*h.rng.IntN(2)
	reach := 3 * h.opts.RunKeys
	for range h.rng.IntN(reach) {
		h.rev++
		at += direction
		e := event{name(at), h.rev, +1}
		if h.m.live(e.key) {
			e.delta = -1
		}
		h.granted[h.rangeOf(e.key)] = []event{e}
		h.settle()
		if h.rng.IntN(2) == 0 {
			h.compare([]byte(name(at-h.rng.IntN(reach))), []byte(name(at+h.rng.IntN(reach))), h.rev)
		}
	}
}

func eventRow(e event, i int) []byte {
	k := binary.BigEndian.AppendUint64([]byte{durable.EventPrefix}, uint64(e.rev))
	k = binary.BigEndian.AppendUint32(k, uint32(i))
	return append(k, e.key...)
}

// applyRange applies what was granted to a range.
func (h *historyTest) applyRange(r string) {
	list := h.granted[r]
	delete(h.granted, r)
	for len(list) > 0 {
		n := 1
		for n < len(list) && list[n].rev == list[0].rev {
			n++
		}
		var changes []Change
		for i, e := range list[:n] {
			h.stage(e, i)
			changes = append(changes, Change{Key: []byte(e.key), Delta: int(e.delta)})
		}
		apply(h.t, h.x, h.batch(r), list[0].rev, changes...)
		list = list[n:]
	}
}

func (h *historyTest) commitRange(r string) {
	if b := h.batches[r]; b != nil {
		if err := errors.Join(b.Commit(pebble.NoSync), b.Close()); err != nil {
			h.t.Fatal(err)
		}
		delete(h.batches, r)
		maps.DeleteFunc(h.m.hidden, func(key string, _ int64) bool { return h.rangeOf(key) == r })
	}
}

// commit commits the batches of all ranges, in any order.
func (h *historyTest) commit(sync bool) {
	for _, i := range h.rng.Perm(len(h.bounds)) {
		h.commitRange(h.bounds[i])
	}
	if sync {
		h.sync()
	}
}

func (h *historyTest) sync() {
	if err := h.e.db.LogData(nil, pebble.Sync); err != nil {
		h.t.Fatal(err)
	}
}

// settle applies and commits all that was granted.
func (h *historyTest) settle() {
	for _, r := range h.bounds {
		h.applyRange(r)
	}
	h.commit(false)
}

func (h *historyTest) maintain() {
	if err := h.x.Maintain(h.m, 1+h.rng.IntN(3)); err != nil {
		h.t.Fatal(err)
	}
	if h.rng.IntN(3) == 0 {
		if err := h.x.Cut([]byte(h.key()), h.m); err != nil {
			h.t.Fatal(err)
		}
	}
}

// boundary splits a range. The left half may apply more in the split's batch, and a crash may follow.
func (h *historyTest) boundary() {
	key := h.key()
	if slices.Contains(h.bounds, key) || len(h.bounds) > 5 {
		return
	}
	left := h.rangeOf(key)
	h.applyRange(left)
	h.commitRange(left)
	h.bounds = append(h.bounds, key)
	slices.Sort(h.bounds)
	for _, k := range []string{key, h.key()} {
		if r := h.rangeOf(k); (r == key || r == left) && !h.m.live(k) && h.granted[r] == nil {
			h.rev++
			h.granted[r] = []event{{k, h.rev, +1}}
		}
	}
	h.applyRange(left)
	h.commitRange(left)
	h.sync()
	if h.rng.IntN(4) == 0 {
		h.crash()
	} else if err := h.x.EnsureBoundary([]byte(key), h.m); err != nil {
		h.t.Fatal(err)
	}
	h.wantBoundaries()
}

func (h *historyTest) wantBoundaries() {
	h.t.Helper()
	for _, b := range h.bounds {
		if !slices.Contains(h.x.starts(), b) {
			h.t.Fatalf("no run begins at %q", b)
		}
	}
}

// release makes one range of two.
func (h *historyTest) release() {
	if i := h.rng.IntN(len(h.bounds)); i > 0 {
		h.applyRange(h.bounds[i-1])
		h.applyRange(h.bounds[i])
		h.commit(true)
		h.x.ReleaseBoundary([]byte(h.bounds[i]))
		h.bounds = slices.Delete(h.bounds, i, i+1)
	}
}

// forget follows a compaction: all replicas have resolved its revision.
func (h *historyTest) forget() {
	h.settle()
	h.commit(true)
	h.forgotten += h.rng.Int64N(h.rev - h.forgotten + 1)
	h.x.Forget(h.forgotten)
	if _, err := h.x.Count(nil, nil, h.forgotten-1, h.m); !errors.Is(err, ErrForgotten) {
		h.t.Fatalf("count below the forgotten revision: %v", err)
	}
}

// forgetSpan raises the GC threshold of one span. Only its own ranges have resolved that revision.
func (h *historyTest) forgetSpan() {
	i := h.rng.IntN(len(h.m.thresholds))
	start, end := h.tenant(i)
	for _, r := range h.bounds {
		if from, to := h.spanOf(r); (span{from, to}).overlaps(span{start, end}) {
			h.applyRange(r)
			h.commitRange(r)
		}
	}
	h.sync()
	t := &h.m.thresholds[i]
	t.rev = max(t.rev, h.rev-h.rng.Int64N(1+min(h.rev, 30)))
	h.x.ForgetSpan(start, end, h.m.lowest)
	h.x.mu.dir.each(span{start, end}, func(_ *page, r *run, end []byte) {
		if oldest, lowest := r.hist.oldest(), h.m.lowest(r.start, end); oldest != 0 && oldest <= lowest && r.loaded <= lowest {
			h.t.Fatalf("run %q keeps revision %d below its threshold %d", r.start, oldest, lowest)
		}
	})
}

// replace brings a range by snapshot: what it has is another thing after it.
func (h *historyTest) replace() {
	h.settle()
	r := h.bounds[h.rng.IntN(len(h.bounds))]
	start, end := h.spanOf(r)
	if err := h.x.Invalidate(h.batch(r), start, end); err != nil {
		h.t.Fatal(err)
	}
	h.commit(true)
	if h.rng.IntN(3) == 0 {
		h.e.checkpoint(h.t, h.x)
	}
	h.replacing = true
	// The ingest, in one step.
	h.m.removed(start, end)
	h.applied = slices.DeleteFunc(h.applied, func(e event) bool { return h.rangeOf(e.key) == r })
	it, err := h.e.db.NewIter(&pebble.IterOptions{LowerBound: []byte{durable.EventPrefix}, UpperBound: []byte{durable.EventPrefix + 1}})
	if err != nil {
		h.t.Fatal(err)
	}
	for it.First(); it.Valid(); it.Next() {
		if h.rangeOf(string(it.Key()[13:])) == r {
			_ = h.batch(r).Delete(it.Key(), nil)
		}
	}
	if err := it.Close(); err != nil {
		h.t.Fatal(err)
	}
	for range h.rng.IntN(50) {
		key := h.key()
		if h.rangeOf(key) != r || len(h.m.keys[key]) > 0 {
			continue
		}
		h.rev++
		h.stage(event{key, h.rev, 1}, 0)
	}
	h.commit(true)
	h.compare(nil, nil, h.rev)
	if h.rng.IntN(3) == 0 {
		h.crash()
		h.sync()
		h.replacing = false
		return
	}
	if err := h.x.Reset(start, end, h.m); err != nil {
		h.t.Fatal(err)
	}
	h.sync()
	h.replacing = false
	h.wantBoundaries()
}

// crash loses the batches that are not committed and some or all of what is not
// synced, and opens again. What was lost is applied again, as Raft does it.
func (h *historyTest) crash() {
	clear(h.batches)
	fs := h.e.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * h.rng.IntN(3), RNG: h.rng})
	_ = h.e.db.Close()
	h.e = openEngine(h.t, fs)

	// What the engine has.
	clear(h.m.keys)
	clear(h.m.hidden)
	survived := map[event]int{}
	it, err := h.e.db.NewIter(&pebble.IterOptions{LowerBound: []byte{durable.EventPrefix}, UpperBound: []byte{durable.EventPrefix + 1}})
	if err != nil {
		h.t.Fatal(err)
	}
	for it.First(); it.Valid(); it.Next() {
		e := event{string(it.Key()[13:]), int64(binary.BigEndian.Uint64(it.Key()[1:])), int64(int8(it.Value()[0]))}
		h.m.add(e.key, e.rev, e.delta)
		survived[e]++
	}
	if err := it.Close(); err != nil {
		h.t.Fatal(err)
	}

	if h.rng.IntN(2) == 0 {
		h.e.dropHistory(h.t)
	}
	var scans int
	if h.x, scans = h.e.load(h.t, h.forgotten, h.opts, h.m); scans > 0 && !h.replacing {
		h.t.Fatalf("a start read the keys of %d spans", scans)
	}
	// The newest boundaries may be lost: the ranges are told again.
	for _, r := range h.bounds {
		if err := h.x.EnsureBoundary([]byte(r), h.m); err != nil {
			h.t.Fatal(err)
		}
	}
	h.wantBoundaries()
	h.x.check(h.t)

	// What it lost comes again, before anything new of the range.
	applied := h.applied
	h.applied = nil
	again := map[string][]event{}
	for _, e := range applied {
		if survived[e] > 0 {
			survived[e]--
			h.applied = append(h.applied, e)
			continue
		}
		again[h.rangeOf(e.key)] = append(again[h.rangeOf(e.key)], e)
	}
	for _, r := range h.bounds {
		if len(again[r]) > 0 {
			h.granted[r] = append(again[r], h.granted[r]...)
			h.applyRange(r)
		}
	}
}

// count compares a span at a revision up to which all ranges are resolved.
func (h *historyTest) count(readable bool) {
	resolved := h.rev
	for _, list := range h.granted {
		resolved = min(resolved, list[0].rev-1)
	}
	rev := int64(newest)
	if readable && resolved >= h.forgotten {
		rev = h.forgotten + h.rng.Int64N(resolved-h.forgotten+1)
	}
	var start, end []byte
	if h.rng.IntN(4) > 0 {
		start = []byte(h.key())
	}
	if h.rng.IntN(4) > 0 {
		end = []byte(h.key())
	}
	if h.rng.IntN(4) == 0 {
		start, end = h.tenant(h.rng.IntN(len(h.m.thresholds)))
	}
	h.compare(start, end, rev)
}

// compare checks a count, unless it is below a GC threshold of its keys.
func (h *historyTest) compare(start, end []byte, rev int64) {
	h.t.Helper()
	if rev < h.m.GapFloor(start, end) {
		return
	}
	var lacks bool
	h.x.mu.dir.each(span{start, end}, func(_ *page, r *run, _ []byte) { lacks = lacks || r.lacks(rev) })
	h.m.looks = nil
	if got, want := mustCount(h.t, h.x, start, end, rev, h.m), h.m.count(start, end, rev); got != want {
		h.t.Fatalf("count of [%q, %q) at %d: %d, want %d", start, end, rev, got, want)
	}
	looked := map[*run]bool{}
	for _, s := range h.m.looks {
		_, r := h.x.mu.dir.run(s.start)
		looked[r] = true
	}
	if len(h.x.mu.invalid.open) == 0 && !lacks && len(looked) > 2 {
		h.t.Fatalf("count of [%q, %q) at %d looked at the keys of %d runs", start, end, rev, len(looked))
	}
}
