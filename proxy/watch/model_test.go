package watch

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sort"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// world is a plain model of what feeds a frontier: a sequencer that assigns
// revisions, nodes with a replica of each range that apply them in their own time, and
// feeds that bring what the nodes have: that of the first node as it applies, those of the
// others by request, late, in small chunks, and sometimes twice.
type world struct {
	t        testing.TB
	rng      *rand.Rand
	f        *Frontier
	h        *Hub
	revision int64
	nextID   uint64
	ranges   []*worldRange
	nodes    []*worldNode
	// history is every event ever assigned, in order.
	history   []mvcc.Event
	compacted int64
	// gaps: revisions jump now and then, as a fail-over makes them (R2).
	gaps bool
	// pulled: what the first node applies is not brought as it is applied.
	pulled bool
	// undelivered cuts, in order.
	cuts []*placementpb.Cut
	// chunks that are under way, in any order.
	chunks []worldChunk
	// missing are the events that the hub was not given.
	missing map[string]mvcc.Event
}

type worldRange struct {
	desc *rangepb.RangeDescriptor
	m    int64
	log  []entry
}

// entry is one revision of a range, or a split.
type entry struct {
	revision    int64
	events      []mvcc.Event
	left, right *rangepb.RangeDescriptor // the split's
}

// worldNode is a node: what it has applied of each range, and its data, which know of no
// range.
type worldNode struct {
	replicas map[uint64]*worldReplica
	events   []mvcc.Event
}

type worldReplica struct {
	desc     *rangepb.RangeDescriptor
	resolved int64
	index    int
}

type worldChunk struct {
	chunk  rangepb.FeedChunk
	events []mvcc.Event
}

func newWorld(t testing.TB, seed uint64, limits Limits) *world {
	w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 7)), f: NewFrontier(), revision: 1, nextID: 2, missing: map[string]mvcc.Event{}}
	w.h = testHub(w.f, limits)
	w.ranges = []*worldRange{{desc: &rangepb.RangeDescriptor{RangeId: 1, Epoch: 1}}}
	for range 3 {
		w.nodes = append(w.nodes, &worldNode{replicas: map[uint64]*worldReplica{1: {desc: w.ranges[0].desc}}})
	}
	w.subscribe()
	return w
}

func (w *world) subscribe() {
	c := &placementpb.Cut{Revision: w.revision, First: true, Compacted: w.compacted}
	for _, r := range w.ranges {
		c.Descriptors = append(c.Descriptors, r.desc)
		c.Marks = append(c.Marks, &placementpb.Mark{RangeId: r.desc.RangeId, Revision: r.m})
	}
	w.cuts = []*placementpb.Cut{c}
}

func (w *world) rangeOf(key []byte) *worldRange {
	for _, r := range w.ranges {
		if bytes.Compare(key, r.desc.Start) >= 0 && (len(r.desc.End) == 0 || bytes.Compare(key, r.desc.End) < 0) {
			return r
		}
	}
	panic("no range")
}

func (w *world) key() []byte { return []byte(fmt.Sprintf("k%02d", w.rng.IntN(40))) }

// write assigns a revision to a transaction over one to three keys.
func (w *world) write() {
	w.revision++
	if w.gaps && w.rng.IntN(10) == 0 {
		w.revision += 1 << w.rng.IntN(41)
	}
	marks := map[uint64]bool{}
	seen := map[string]bool{}
	for sub := range 1 + w.rng.IntN(3) {
		key := w.key()
		if seen[string(key)] {
			continue
		}
		seen[string(key)] = true
		r := w.rangeOf(key)
		e := mvcc.Event{
			Kv:       &mvccpb.KeyValue{Key: key, ModRevision: w.revision, CreateRevision: w.revision - int64(w.rng.IntN(2)), Value: []byte{byte(sub)}},
			Delete:   w.rng.IntN(4) == 0,
			Revision: w.revision, Sub: uint32(sub),
		}
		w.history = append(w.history, e)
		w.missing[eventID(&e)] = e
		if !marks[r.desc.RangeId] {
			marks[r.desc.RangeId] = true
			r.m = w.revision
			r.log = append(r.log, entry{revision: w.revision})
		}
		last := &r.log[len(r.log)-1]
		last.events = append(last.events, e)
	}
	w.cut(marks)
}

// cut queues the cut that tells of the ranges whose m changed.
func (w *world) cut(marks map[uint64]bool, descs ...*rangepb.RangeDescriptor) {
	c := &placementpb.Cut{Revision: w.revision, Compacted: w.compacted, Descriptors: descs}
	for _, r := range w.ranges {
		if marks[r.desc.RangeId] {
			c.Marks = append(c.Marks, &placementpb.Mark{RangeId: r.desc.RangeId, Revision: r.m})
		}
	}
	w.cuts = append(w.cuts, c)
}

func eventID(e *mvcc.Event) string { return fmt.Sprintf("%d.%d %s", e.Revision, e.Sub, e.Kv.Key) }

// split cuts a random range at a random key; on each node the right side begins when
// the left has applied everything before.
func (w *world) split() {
	key := w.key()
	x := w.rangeOf(key)
	if bytes.Equal(x.desc.Start, key) {
		return
	}
	left := &rangepb.RangeDescriptor{RangeId: x.desc.RangeId, Start: x.desc.Start, End: key, Epoch: x.desc.Epoch + 1}
	right := &rangepb.RangeDescriptor{RangeId: w.nextID, Start: key, End: x.desc.End, Epoch: left.Epoch}
	w.nextID++
	y := &worldRange{desc: right, m: x.m}
	x.desc = left
	x.log = append(x.log, entry{revision: x.m, left: left, right: right})
	w.ranges = append(w.ranges, y)
	sort.Slice(w.ranges, func(i, j int) bool {
		return bytes.Compare(w.ranges[i].desc.Start, w.ranges[j].desc.Start) < 0
	})
	w.cut(map[uint64]bool{left.RangeId: true, right.RangeId: true}, left, right)
}

// apply lets a node apply the next entry of a range.
func (w *world) apply(node int, x *worldRange) bool {
	n := w.nodes[node]
	r := n.replicas[x.desc.RangeId]
	if r == nil || r.index == len(x.log) {
		return false
	}
	e := x.log[r.index]
	r.index++
	c := rangepb.FeedChunk{RangeID: x.desc.RangeId, Span: r.desc.Span(), After: r.resolved, UpTo: e.revision}
	r.resolved = max(r.resolved, e.revision)
	n.events = append(n.events, e.events...)
	if node == 0 && !w.pulled {
		w.take(c, e.events)
	}
	if e.right != nil {
		r.desc = e.left
		n.replicas[e.right.RangeId] = &worldReplica{desc: e.right, resolved: r.resolved}
	}
	return true
}

// ask has a node answer what a follower asks for: a chunk, which is under way then.
func (w *world) ask(node int, x *worldRange) bool {
	n := w.nodes[node]
	r := n.replicas[x.desc.RangeId]
	if r == nil || len(w.chunks) > 8 {
		return false
	}
	after := w.f.mu.covered.upTo(x.desc.Span())
	if after >= r.resolved {
		return false
	}
	var events []mvcc.Event
	for _, e := range n.events {
		if r.desc.Span().Contains(e.Kv.Key) && after < e.Revision && e.Revision <= r.resolved {
			events = append(events, e)
		}
	}
	slices.SortFunc(events, func(a, b mvcc.Event) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.Sub, b.Sub))
	})
	upTo := r.resolved
	if at := 1 + w.rng.IntN(4); at < len(events) {
		// A chunk ends before the revision that does not fit, and has one at least.
		end := at
		for end < len(events) && events[end].Revision == events[at-1].Revision {
			end++
		}
		upTo, events = events[end-1].Revision, events[:end]
	}
	w.chunks = append(w.chunks, worldChunk{rangepb.FeedChunk{RangeID: x.desc.RangeId, Span: r.desc.Span(), After: after, UpTo: upTo}, events})
	return true
}

// deliver brings one of the chunks that are under way; now and then it comes again.
func (w *world) deliver() bool {
	if len(w.chunks) == 0 {
		return false
	}
	i := w.rng.IntN(len(w.chunks))
	c := w.chunks[i]
	if w.rng.IntN(4) > 0 {
		w.chunks = slices.Delete(w.chunks, i, i+1)
	}
	w.take(c.chunk, c.events)
	return true
}

// take gives the frontier a chunk, and sees what the hub is given.
func (w *world) take(c rangepb.FeedChunk, events []mvcc.Event) {
	fresh, _ := w.f.take(&c, events, w.pulled)
	for i := range fresh {
		id := eventID(&fresh[i])
		if _, ok := w.missing[id]; !ok {
			w.t.Fatalf("the hub is given %s again, with (%d, %d] of %v", id, c.After, c.UpTo, c.Span)
		}
		delete(w.missing, id)
	}
	// A replica that has not applied a split may begin above what was taken of the right half. That is history then.
	maps.DeleteFunc(w.missing, func(_ string, e mvcc.Event) bool { return c.Span.Contains(e.Kv.Key) && e.Revision <= c.After })
}

func (w *world) deliverCut() bool {
	if len(w.cuts) == 0 {
		return false
	}
	w.f.Cut(w.cuts[0])
	w.cuts = w.cuts[1:]
	return true
}

func (w *world) step() {
	switch n := w.rng.IntN(100); {
	case n < 30:
		w.write()
	case n < 32:
		w.split()
	case n < 60:
		w.deliverCut()
	case n < 61:
		w.subscribe()
	case n < 64:
		w.ask(w.rng.IntN(len(w.nodes)), w.ranges[w.rng.IntN(len(w.ranges))])
	case n < 67:
		w.deliver()
	case w.pulled && n < 80:
		w.ask(w.rng.IntN(len(w.nodes)), w.ranges[w.rng.IntN(len(w.ranges))])
		w.deliver()
	case n < 88:
		w.apply(0, w.ranges[w.rng.IntN(len(w.ranges))])
	default:
		w.apply(1+w.rng.IntN(2), w.ranges[w.rng.IntN(len(w.ranges))])
	}
}

// settle delivers and applies all that is under way.
func (w *world) settle() {
	for more := true; more; {
		more = w.deliverCut()
		for _, r := range w.ranges {
			for node := range w.nodes {
				more = w.apply(node, r) || more
			}
			more = w.ask(w.rng.IntN(len(w.nodes)), r) || more
		}
		for w.deliver() {
			more = true
		}
	}
	for id := range w.missing {
		w.t.Fatalf("the hub was not given %s after everything has settled", id)
	}
}

// pendingBelow returns an event of [start, end) at or below revision that the hub was
// not given, if there is one.
func (w *world) pendingBelow(start, end []byte, revision int64) *mvcc.Event {
	for _, e := range w.missing {
		if e.Revision <= revision && (rangepb.Span{Start: start, End: end}).Contains(e.Kv.Key) {
			return &e
		}
	}
	return nil
}

func (w *world) Scan(s *Scan) error { return w.PickEvents(s.After, s.UpTo, s.Walk, s.Take) }

// PickEvents makes the model a History.
func (w *world) PickEvents(after, upTo int64, pick func(mvcc.EventRow) (want, more bool), fn func(mvcc.Event) error) error {
	if after+1 < w.compacted {
		return mvcc.ErrCompacted
	}
	for _, e := range w.history {
		if e.Revision <= after || e.Revision > upTo {
			continue
		}
		switch want, more := pick(mvcc.EventRow{Key: e.Kv.Key, Revision: e.Revision, Delete: e.Delete}); {
		case !more:
			return nil
		case !want:
			continue
		}
		if err := fn(e); err != nil {
			return err
		}
	}
	return nil
}

// TestCompleteIsNeverAheadAndNeverGoesBack drives a frontier with random
// writes, cuts, splits and applies: what it calls complete is applied
// (revisions.md I2), it never falls without a merge, and it reaches R when all has settled.
func TestCompleteIsNeverAheadAndNeverGoesBack(t *testing.T) {
	for seed := range uint64(30) {
		w := newWorld(t, seed, Limits{})
		w.gaps, w.pulled = seed%2 == 1, seed%3 == 1
		type probe struct {
			start, end []byte
			last       int64
		}
		probes := []*probe{{}}
		for range 8 {
			a, b := w.key(), w.key()
			if bytes.Compare(a, b) < 0 {
				probes = append(probes, &probe{start: a, end: b})
			}
		}
		check := func() {
			for _, p := range probes {
				c := w.f.Complete(p.start, p.end)
				if want := w.f.completeByScan(p.start, p.end); c != want {
					t.Fatalf("seed %d: complete(%q, %q) = %d, a scan says %d", seed, p.start, p.end, c, want)
				}
				if c < p.last {
					t.Fatalf("seed %d: complete(%q, %q) fell from %d to %d", seed, p.start, p.end, p.last, c)
				}
				p.last = c
				if e := w.pendingBelow(p.start, p.end, c); e != nil {
					t.Fatalf("seed %d: complete(%q, %q) = %d, but %q at %d is not applied", seed, p.start, p.end, c, e.Kv.Key, e.Revision)
				}
			}
		}
		for range 1500 {
			w.step()
			check()
		}
		w.settle()
		check()
		if c := w.f.Complete(nil, nil); c != w.revision {
			t.Fatalf("seed %d: complete = %d after everything settled, want %d", seed, c, w.revision)
		}
		if lag := w.f.Lagging(); len(lag) != 0 {
			t.Fatalf("seed %d: ranges %v lag after everything settled", seed, lag)
		}
	}
}

// completeByScan is Complete, the plain way.
func (f *Frontier) completeByScan(start, end []byte) int64 {
	least := f.mu.horizon.revision
	for _, x := range f.mu.pending {
		if (len(x.end) == 0 || bytes.Compare(start, x.end) < 0) && (len(end) == 0 || bytes.Compare(x.start, end) < 0) {
			least = min(least, x.complete)
		}
	}
	return least
}

// TestHotRangeDoesNotStarve keeps eight writes of one range in flight without
// a pause: a watcher of it still advances (R6).
func TestHotRangeDoesNotStarve(t *testing.T) {
	w := newWorld(t, 1, Limits{})
	w.deliverCut()
	const inFlight = 8
	last := w.f.Complete(nil, nil)
	for i := range 50 * inFlight {
		w.write()
		w.deliverCut()
		if i < inFlight {
			continue
		}
		w.apply(0, w.ranges[0])
		if i%(2*inFlight) == 0 {
			c := w.f.Complete(nil, nil)
			if c <= last {
				t.Fatalf("after %d writes the frontier is still at %d", i, c)
			}
			last = c
		}
	}
}

// TestWatchersGetExactlyTheHistory runs random watchers over random writes,
// splits, gaps in the revisions, slow streams and small buffers, with reads of
// history that others join and leave, two at once. Each gets all events of its
// span from its start on, in order, none twice, revisions whole (etcd/W10, history/W1 to
// history/W4), and progress promises what it says (etcd/W16).
func TestWatchersGetExactlyTheHistory(t *testing.T) {
	for seed := range uint64(70) {
		limits := Limits{}
		if seed >= 60 { // a tenant, whose streams are often rationed
			limits = Limits{StreamBytes: 2000, QueuedBytes: 1000, CatchUpRevisions: 5, CatchUpBytes: 32 * 800}
		} else if seed%3 == 1 {
			limits = Limits{BufferBytes: 4000 << (seed % 4 * 2), StreamBytes: 3000, QueuedBytes: 2000 * int(seed%2), CatchUpRevisions: 3, CatchUpBytes: 600, ReadBytes: 2000, ReadRows: 20}
		}
		w := newWorld(t, seed, limits)
		w.gaps, w.pulled = seed%2 == 1, seed%5 < 2
		if seed%4 == 1 {
			w.h.cfg.Limits.SearchedEvents = 3
		}
		w.deliverCut()
		run := &watchRun{t: t, seed: seed, w: w}
		for range 3 {
			run.open()
		}
		for i := range 1500 {
			w.step()
			if w.rng.IntN(3) == 0 {
				w.h.Step()
				run.checkGroups()
			}
			run.step()
			w.h.verifyStates()
			if i%500 == 250 {
				run.compact()
			}
		}
		w.settle()
		run.finish()
	}
}

type watchRun struct {
	t       *testing.T
	seed    uint64
	w       *world
	clients []*watchClient
	// reads of history that are under way.
	reads []watchRead
}

// checkGroups fails the test unless the hub sees after a step what the frontier says,
// holds no event that is complete, and will come back to each group that waits.
func (r *watchRun) checkGroups() {
	waiting := 0
	for i, g := range r.w.h.groups.all {
		complete := r.w.h.view.completeFor(g)
		if want := r.w.f.Complete(g.start, g.end); complete != want || g.at != i {
			r.t.Fatalf("seed %d: group %d of [%q, %q) is complete up to %d and says it is %d, want %d", r.seed, i, g.start, g.end, complete, g.at, want)
		}
		waiting += len(g.waiting) + len(g.tail)
		for _, e := range g.waiting {
			if e.revision <= complete {
				r.t.Fatalf("seed %d: an event at %d waits, %d is complete", r.seed, e.revision, complete)
			}
		}
		if len(g.waiting)+len(g.parked) > 0 && g.blocked == nil {
			r.t.Fatalf("seed %d: %d events and %d watchers wait, but nothing will wake them: %v", r.seed, len(g.waiting), len(g.parked), g)
		}
	}
	if waiting != r.w.h.tails.references {
		r.t.Fatalf("seed %d: %d events are counted to wait in groups, want %d", r.seed, r.w.h.tails.references, waiting)
	}
}

type watchRead struct {
	task *Task
	res  TaskResult
}

type watchClient struct {
	s        *Stream
	watchers map[int64]*watchModel
	ended    []*watchModel
	progress int64
	taken    bool
}

type watchModel struct {
	start, end       []byte
	from             int64
	noPut, noDelete  bool
	now              bool // asked for what comes after the creation
	created, stopped bool
	compacted        bool
	promised         int64
	got              []mvcc.Event
}

func (r *watchRun) open() {
	c := &watchClient{watchers: map[int64]*watchModel{}}
	c.s = r.w.h.newStream(func() {})
	r.clients = append(r.clients, c)
}

func (r *watchRun) step() {
	w := r.w
	c := r.clients[w.rng.IntN(len(r.clients))]
	switch n := w.rng.IntN(100); {
	case n < 6:
		r.create(c)
	case n < 8:
		ids := make([]int64, 0)
		for id := range c.watchers {
			ids = append(ids, id)
		}
		if len(ids) > 0 {
			sort.Slice(ids, func(i, j int) bool { return ids[i] < ids[j] })
			id := ids[w.rng.IntN(len(ids))]
			c.s.Cancel(id, w.revision)
		}
	case n < 14:
		c.s.RequestProgress(w.revision)
	case n < 16:
		c.s.ProgressTick()
	case n < 30:
		r.take(c)
	case n < 60:
		r.read()
	case n < 61 && w.rng.IntN(3) == 0:
		c.s.Close()
		r.clients = slices.DeleteFunc(r.clients, func(x *watchClient) bool { return x == c })
		r.open()
	}
}

func (r *watchRun) create(c *watchClient) {
	w := r.w
	m := &watchModel{noPut: w.rng.IntN(8) == 0, noDelete: w.rng.IntN(8) == 0}
	req := CreateRequest{Current: w.revision, Compacted: w.compacted, NoPut: m.noPut, NoDelete: m.noDelete, PrevKV: w.rng.IntN(2) == 0, Progress: w.rng.IntN(2) == 0}
	req.Tenant = r.seed >= 60
	switch w.rng.IntN(4) {
	case 0:
		req.Start = w.key()
		m.start, m.end = req.Start, append(bytes.Clone(req.Start), 0)
	case 1:
		req.Start, req.End = []byte{0}, []byte{0}
		m.start = req.Start
	case 2:
		req.Start, req.End = []byte("k1"), []byte("k2")
		m.start, m.end = req.Start, req.End
	default:
		req.Start, req.End = w.key(), w.key()
		m.start, m.end = req.Start, req.End
	}
	switch w.rng.IntN(4) {
	case 0:
		req.StartRevision = 1 + w.rng.Int64N(w.revision)
		if n := len(w.history); w.gaps && n > 0 {
			// Most revisions lie in gaps: at an event, or just beside it.
			req.StartRevision = max(w.history[w.rng.IntN(n)].Revision+w.rng.Int64N(3)-1, 1)
		}
	case 1:
		req.StartRevision = w.revision + w.rng.Int64N(10)
	}
	m.from = req.StartRevision
	if m.from == 0 {
		m.now = true
		m.from = w.revision + 1
	}
	before := c.s.nextID
	c.s.Create(req)
	if len(m.end) > 0 && bytes.Compare(m.start, m.end) >= 0 {
		return // refused
	}
	id := c.s.nextID - 1
	if c.s.nextID == before {
		r.t.Fatalf("seed %d: no id was assigned", r.seed)
	}
	m.compacted = m.from < w.compacted
	c.watchers[id] = m
}

// read begins a read of history, or ends one. Of two everything may happen
// between, and they may end in any order.
func (r *watchRun) read() {
	if len(r.reads) < 2 && r.w.rng.IntN(2) == 0 {
		if t, ok := r.w.h.catchUp.nextTask(); ok {
			r.reads = append(r.reads, watchRead{t, t.Run(r.w)})
		}
		return
	}
	if n := len(r.reads); n > 0 {
		i := r.w.rng.IntN(n)
		r.w.h.catchUp.taskDone(r.reads[i].task, r.reads[i].res)
		r.reads = slices.Delete(r.reads, i, i+1)
	}
}

// compact forgets what every client has taken, as a compaction far enough
// back would.
func (r *watchRun) compact() {
	const keep = 150
	complete := r.w.f.Complete(nil, nil)
	n := sort.Search(len(r.w.history), func(i int) bool { return r.w.history[i].Revision > complete })
	if n <= keep {
		return
	}
	r.w.compacted = max(r.w.compacted, r.w.history[n-keep].Revision)
	r.w.f.Compacted(r.w.compacted)
}

// take reads the stream's queue and checks what order promises.
func (r *watchRun) take(c *watchClient) {
	if c.taken {
		c.s.Drained()
	}
	c.taken = true
	for _, resp := range c.s.Take() {
		if resp.WatchID == InvalidWatchID {
			if resp.Canceled {
				continue
			}
			if resp.Revision < c.progress {
				r.t.Fatalf("seed %d: progress fell from %d to %d", r.seed, c.progress, resp.Revision)
			}
			c.progress = resp.Revision
			for _, m := range c.watchers {
				if m.created {
					m.promised = max(m.promised, resp.Revision)
				}
			}
			continue
		}
		m := c.watchers[resp.WatchID]
		if m == nil {
			r.t.Fatalf("seed %d: response for unknown watcher %d", r.seed, resp.WatchID)
		}
		switch {
		case resp.Created:
			if m.created || len(m.got) > 0 {
				r.t.Fatalf("seed %d: created is not the first response", r.seed)
			}
			m.created = true
			if m.now {
				m.promised = resp.Revision
			}
		case resp.Canceled:
			m.stopped = true
			m.compacted = resp.CompactRevision != 0
			c.ended = append(c.ended, m)
			delete(c.watchers, resp.WatchID)
		case resp.NumEvents() == 0:
			if resp.Revision < m.promised {
				r.t.Fatalf("seed %d: progress of a watcher fell from %d to %d", r.seed, m.promised, resp.Revision)
			}
			m.promised = resp.Revision
		default:
			for _, e := range eventsOf(resp) {
				if e.revision <= m.promised {
					r.t.Fatalf("seed %d: event at %d after progress at %d", r.seed, e.revision, m.promised)
				}
				m.got = append(m.got, mvcc.Event{Kv: e.kv, Delete: e.delete, Revision: e.revision})
			}
			if n := resp.NumEvents(); n > 0 && resp.Revision < lastOf(resp) {
				r.t.Fatalf("seed %d: header %d below its event %d", r.seed, resp.Revision, lastOf(resp))
			}
		}
	}
}

func (r *watchRun) finish() {
	for _, x := range r.reads {
		r.w.h.catchUp.taskDone(x.task, x.res)
	}
	for more := true; more; {
		more = false
		r.w.h.Step()
		for {
			t, ok := r.w.h.catchUp.nextTask()
			if !ok {
				break
			}
			r.w.h.catchUp.taskDone(t, t.Run(r.w))
			more = true
		}
		for _, c := range r.clients {
			if len(c.s.out)+len(c.s.ready)+len(c.s.waiting)+len(c.s.starved) > 0 {
				more = true
			}
			r.take(c)
		}
	}
	if all, behind := r.w.h.Watchers(); behind != 0 {
		r.t.Fatalf("seed %d: %d of %d watchers are still behind", r.seed, behind, all)
	}
	for _, c := range r.clients {
		for id, m := range c.watchers {
			r.check(id, m, true)
		}
		for _, m := range c.ended {
			r.check(-1, m, false)
		}
	}
}

// check compares what a watcher got with the history; a stopped one has a
// prefix of it that ends with a whole revision.
func (r *watchRun) check(id int64, m *watchModel, whole bool) {
	var want []mvcc.Event
	for _, e := range r.w.history {
		if e.Revision < m.from || bytes.Compare(e.Kv.Key, m.start) < 0 || len(m.end) > 0 && bytes.Compare(e.Kv.Key, m.end) >= 0 {
			continue
		}
		if e.Delete && m.noDelete || !e.Delete && m.noPut {
			continue
		}
		want = append(want, e)
	}
	if !whole {
		if len(m.got) > len(want) {
			r.t.Fatalf("seed %d: a stopped watcher got %d events of %d", r.seed, len(m.got), len(want))
		}
		if n := len(m.got); n > 0 && n < len(want) && want[n].Revision == want[n-1].Revision {
			r.t.Fatalf("seed %d: revision %d was cut in two", r.seed, want[n].Revision)
		}
		want = want[:len(m.got)]
	}
	if len(m.got) != len(want) {
		r.t.Fatalf("seed %d: watcher %d of [%q, %q) from %d got %d events, want %d", r.seed, id, m.start, m.end, m.from, len(m.got), len(want))
	}
	for i := range want {
		if m.got[i].Revision != want[i].Revision || !bytes.Equal(m.got[i].Kv.Value, want[i].Kv.Value) || !bytes.Equal(m.got[i].Kv.Key, want[i].Kv.Key) {
			r.t.Fatalf("seed %d: watcher %d: event %d is %d/%v %q, want %d/%v %q", r.seed, id, i,
				m.got[i].Revision, m.got[i].Kv.Value, m.got[i].Kv.Key, want[i].Revision, want[i].Kv.Value, want[i].Kv.Key)
		}
	}
}
