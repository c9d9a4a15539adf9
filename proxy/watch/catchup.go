package watch

import (
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// History reads events from the revision index of the node, which holds those of
// all its ranges; mvcc.ErrCompacted if they are not all there any more. See
// mvcc.Store.PickEventsOf.
type History interface {
	Scan(*Scan) error
}

// ErrLater: the history cannot be read now, and has ended no watcher.
var ErrLater = errors.New("watch: the history cannot be read now")

// Task is one read of history for all watchers that are behind and not far from
// each other: they ride in it, each from its own position on, and its cost is
// that of the rows walked, whatever their number.
//
// It ends where the first of its watchers has enough, so that they stay together;
// those that are not reached come next. One whose stream has no room for what it
// gets stays where it was, and holds nobody back.
type Task struct {
	// After and UpTo say which revisions: After < revision <= UpTo.
	After, UpTo int64
	riders      []*watcher
	limits      Limits
	floors      mvcc.Thresholds
	// retry: the history of its riders has failed more than once.
	retry bool
}

// ride is the part of a watcher in the task it rides in. From NextTask until
// TaskDone it belongs to the task, and so do the watcher's span and pos, which stay as
// they are.
type ride struct {
	// upTo is the last revision that the watcher may take here: what is newer is not
	// complete for it, or not in history yet.
	upTo int64
	// events it gets, their distinct revisions and bytes; and behind them what is
	// packed, of the last revision of the task.
	events    []*event
	revisions int
	bytes     int
	packed    packed
	// more says that the task has left out one of its events, and complete that a lookahead has found none.
	more, complete bool
}

// lastRevision returns that of the last event, or 0.
func (r *ride) lastRevision() int64 {
	if r.packed.n > 0 || len(r.events) == 0 {
		return r.packed.revision
	}
	return r.events[len(r.events)-1].revision
}

// riding are the watchers of one span that ride in the task.
type riding struct{ watchers []*watcher }

// take adds an event.
func (r *ride) take(e *event) {
	if n := len(r.events); n == 0 || r.events[n-1].revision != e.revision {
		r.revisions++
	}
	r.events = append(r.events, e)
	r.bytes += e.size - carriedBytes(e.carried) // as many events per read as without prev_kv
}

// TaskResult is what a Task found.
type TaskResult struct {
	// done is the revision up to which the result has all events.
	done int64
	// rows of the index that were walked.
	rows int
	err  error
	// failed are the watchers that miss an event because of err.
	failed []*watcher
}

// Run carries the task out.
func (t *Task) Run(history History) TaskResult {
	match := newMatcher[*riding]()
	for _, w := range t.riders {
		r, ok := match.get(w.start, w.end)
		if !ok {
			r = &riding{}
			match.add(w.start, w.end, r)
		}
		r.watchers = append(r.watchers, w)
	}
	res := TaskResult{done: t.UpTo}
	at, bytes, enough := int64(0), 0, false
	var wanting []*watcher
	var pack packer
	var taken int64 // the revision of the last event
	ahead := lookahead{task: t}
	stop := func(revision int64) bool {
		if revision == at && ahead.cut == 0 {
			return false
		}
		if res.rows < t.limits.ReadRows && (!enough || ahead.fetches(revision)) {
			return false
		}
		ahead.stopped = true
		res.done = at
		return true
	}
	// The rest of a large revision is held without its previous versions.
	prevKV := slices.ContainsFunc(t.riders, func(w *watcher) bool { return w.prevKV })
	previous := func() bool { return prevKV && bytes < t.limits.ReadBytes }
	pick := func(row mvcc.EventRow) (want, more bool) {
		wanting = wanting[:0]
		if res.rows >= t.limits.ReadRows && stop(row.Revision) {
			return false, false
		}
		at = row.Revision
		res.rows++
		match.each(row.Key, func(r *riding) {
			for _, w := range r.watchers {
				if w.pos < at && at <= w.ride.upTo && w.wantsKind(row.Delete) {
					wanting = append(wanting, w)
				}
			}
		})
		// A full task ends only at an event that it leaves out. Without one, its responses are not cut.
		if enough && len(wanting) > 0 && at > taken {
			more = ahead.leaveOut(at, wanting)
			wanting = wanting[:0]
			return false, more
		}
		return len(wanting) > 0, true
	}
	take := func(e mvcc.Event) error {
		var ev *event
		var place run
		taken = e.Revision
		if !previous() {
			e.PrevKv = nil
		}
		for _, w := range wanting {
			// Events that come from here on belong to the last revision of the task.
			if enough && !w.prevKV {
				if place.of == nil {
					var err error
					if place, err = pack.add(&mvccpb.Event{Type: eventType(e.Delete), Kv: e.Kv}); err != nil {
						return err
					}
				}
				w.ride.packed.add(e.Revision, place)
				continue
			}
			if ev == nil {
				ev = newEvent(e)
				bytes += ev.size
			}
			w.ride.take(ev)
			bytes += eventReference
			enough = enough || w.ride.revisions >= t.limits.CatchUpRevisions || w.ride.bytes >= t.limits.CatchUpBytes
		}
		enough = enough || bytes >= t.limits.ReadBytes
		wanting = wanting[:0]
		return nil
	}
	res.err = history.Scan(&Scan{
		Spans: t.spans(), After: t.After, UpTo: t.UpTo, Needs: t.needs, Pick: pick, Take: take,
		Revisions: t.limits.CatchUpRevisions, Previous: previous, Stop: stop, Floors: t.floors,
	})
	if res.err != nil {
		res.done = max(at-1, t.After)
	}
	ahead.finish(&res)
	if res.err != nil && !errors.Is(res.err, ErrLater) {
		if res.failed = wanting; len(wanting) == 0 {
			res.failed = t.riders // it is the index that cannot be read
		}
	}
	return res
}

// spans returns those of the riders, which may overlap.
func (t *Task) spans() []rangepb.Span {
	out := make([]rangepb.Span, len(t.riders))
	for i, w := range t.riders {
		out[i] = rangepb.Span{Start: w.start, End: w.end}
	}
	return out
}

// needs reports whether a rider is owed events of a deletion in this task.
func (t *Task) needs(p mvcc.PendingSpan) bool {
	deleted := rangepb.Span{Start: p.Start, End: p.End}
	return slices.ContainsFunc(t.riders, func(w *watcher) bool {
		return !w.noDelete && w.pos < p.Revision && p.Revision <= w.ride.upTo && deleted.Overlaps(rangepb.Span{Start: w.start, End: w.end})
	})
}

// settle makes a watcher that is behind synced if it has its group's last event, else asks for a
// read of history. The frontier would be no target: in a busy cluster it moves during every read.
func (h *Hub) settle(w *watcher) {
	if w.synced || w.reading {
		return
	}
	if w.pos < w.group.lastEvent {
		h.wantTask(w)
	} else {
		w.synced = true
		w.min = max(w.min, w.pos+1)
		w.group.synced = w.group.synced.with(w)
		h.slow--
	}
	if len(w.stream.wanted) > 0 {
		w.stream.answerProgress() // no step may come for long
	}
}

func (h *Hub) wantTask(w *watcher) {
	if w.reading || w.stream.closed || w.stream.full() {
		return // TaskDone or Drained asks again
	}
	h.waits++
	w.since = h.waits
	w.reading = true
	h.tasks = append(h.tasks, w)
}

// NextTask returns the next read of history to carry out, if there is one.
//
// By turns it begins with the watcher that is farthest behind, so that it comes
// to where others are and they go on as one, and with the one that has waited
// longest of the principal whose turn it is, so that none waits for long whatever
// others come behind it.
func (h *Hub) NextTask() (*Task, bool) {
	if len(h.tasks) == 0 {
		return nil, false
	}
	var first *watcher
	farthest := h.reads%2 == 0
	h.sift(func(w *watcher) bool {
		switch {
		case w.group == nil || w.stream.closed:
			return false
		case w.stream.full():
			// Other watchers of its stream have filled the stream meanwhile.
			w.reading = false // Drained asks again
			return false
		case w.pos >= h.emitted(w.group):
			// Its group has come back to where the watcher is while it waited in the
			// queue.
			w.reading = false
			h.settle(w)
			return false
		}
		// A group's position is ahead of the frontier after a shed: history is
		// complete up to the frontier.
		w.ride = ride{upTo: h.complete(w.group)}
		if !w.noDelete {
			w.ride.upTo = min(w.ride.upTo, h.eventsComplete(w.start, w.end, w.pos))
		}
		if w.pos >= w.ride.upTo {
			h.park(w)
			if w.ride.upTo < h.complete(w.group) {
				w.heldBack = true
				h.heldBack++
			}
			return false
		}
		switch {
		case w.failures > 1 && h.retries.running:
		case first == nil || farthest && w.pos < first.pos && w.failures == first.failures,
			farthest && w.failures < first.failures, !farthest && w.waitedLonger(first):
			first = w
		}
		return true
	})
	if first == nil {
		return nil, false // all wait for the frontier
	}
	if h.reads++; !farthest {
		first.stream.principal.served = h.reads
	}
	t := &Task{After: first.pos, limits: h.limits, floors: h.floors(), retry: first.failures > 1}
	h.retries.running = h.retries.running || t.retry
	cohort := h.cohortOf(first)
	h.sift(func(w *watcher) bool {
		// The task would not reach watchers that are far ahead, and they could ride in
		// another.
		if w.pos < t.After || w.pos-t.After > int64(h.limits.ReadRows) || w.pos >= w.ride.upTo || h.cohortOf(w) != cohort {
			return true
		}
		if w.pos > t.After && t.floors.Hides(t.After+1, w.start, w.end) {
			return true // its keys may lack the beginning, which would fail the task
		}
		t.riders = append(t.riders, w)
		t.UpTo = max(t.UpTo, w.ride.upTo)
		return false
	})
	return t, true
}

// sift keeps those of the waiting watchers for which keep is true.
func (h *Hub) sift(keep func(*watcher) bool) {
	kept := h.tasks[:0]
	for _, w := range h.tasks {
		if keep(w) {
			kept = append(kept, w)
		}
	}
	clear(h.tasks[len(kept):])
	h.tasks = kept
}

// TaskDone takes what a task found. A fault of the engine ends the streams of the
// watchers that it concerns with that error.
func (h *Hub) TaskDone(t *Task, res TaskResult) {
	h.readRows += int64(res.rows)
	h.retries.running = h.retries.running && !t.retry
	gone := func(w *watcher) bool { return w.group == nil || w.stream.closed }
	var here []*watcher
	for _, w := range t.riders {
		w.reading = false
		if !gone(w) {
			here = append(here, w)
		}
	}
	if errors.Is(res.err, mvcc.ErrCompacted) {
		h.compactedUnder(t, here)
		return
	}
	for _, w := range res.failed {
		if !gone(w) {
			w.stream.fail(res.err)
		}
	}
	var unreached []*watcher
	later := errors.Is(res.err, ErrLater)
	for _, w := range here {
		if w.failures++; !later {
			w.failures = 0
		}
		switch {
		case w.stream.err != nil:
		case min(res.done, w.ride.upTo) <= w.pos:
			unreached = append(unreached, w)
		default:
			h.touch(w)
		}
	}
	h.eachTouched(func(w *watcher) { h.advance(w, res.done) })
	if later {
		unreached = h.retries.rest(unreached)
	}
	h.waitAgain(unreached)
}

// advance sends a watcher what a task has found for it up to the revision done, or what its ration allows.
func (h *Hub) advance(w *watcher, done int64) {
	r := w.ride
	w.ride = ride{}
	done = min(done, r.upTo)
	if r.complete {
		done = r.upTo
	}
	events := r.events
	for n := len(events); n > 0 && events[n-1].revision > done; n-- {
		events = events[:n-1] // a fault came in the middle of the revision
	}
	if r.packed.revision > done {
		r.packed = packed{} // so it did here
	}
	if len(events)+r.packed.n > 0 {
		resp := &Response{WatchID: w.id, Fragment: w.fragment, prevKV: w.prevKV, compacted: w.compacted, events: events, packed: r.packed}
		if revision := w.stream.withheld(resp); revision != 0 {
			done = revision - 1
			if resp.endBefore(revision); resp.NumEvents() == 0 {
				w.pos = done
				w.stream.starve()
				return
			}
		}
		// Some clients resume after the header's revision, so it runs ahead only where etcd's does (etcd/W10).
		resp.Revision = r.upTo
		if !w.cutsLikeEtcd(&r, done, &h.limits) {
			resp.Revision = done
			w.backlog = 0
		}
		if !w.stream.push(resp, false) {
			return // Drained asks again
		}
		w.sent = true
	}
	w.pos = done
	h.settle(w)
}

// cutsLikeEtcd reports whether etcd would also end a response after the revision done: at a full batch
// of the watcher's backlog. etcd counts the revisions of a batch before it applies filters.
func (w *watcher) cutsLikeEtcd(r *ride, done int64, limits *Limits) bool {
	full := r.revisions == limits.CatchUpRevisions && r.events[len(r.events)-1].revision <= done
	return full && done < w.backlog && !w.noPut && !w.noDelete
}

// waitAgain puts watchers that a task did not reach back into the queue, at the place
// that they had.
func (h *Hub) waitAgain(ws []*watcher) {
	for _, w := range ws {
		w.ride, w.reading = ride{}, true
	}
	h.tasks = append(h.tasks, ws...)
}

// maxBlindRetries last some seconds.
const maxBlindRetries = 10

// compactedUnder cancels those riders of a task whose history is removed: that of some rider is, just
// above the revision after.
func (h *Hub) compactedUnder(t *Task, ws []*watcher) {
	_, compacted := h.frontier.Revision()
	floors, first := h.floors(), t.riders[0]
	known := compacted > t.After+1 || slices.ContainsFunc(t.riders, func(w *watcher) bool { return floors.Hides(t.After+1, w.start, w.end) })
	// Another node may have removed it before the cut that says so is here. With floors, the error
	// does not tell whose keys those are.
	blind := !known && floors.Highest(nil, nil) > 0 && first.failures < maxBlindRetries &&
		slices.ContainsFunc(t.riders, func(w *watcher) bool { return w.group != first.group })
	if !known && !blind {
		compacted = t.After + 2 // a compaction keeps the events of its own revision
	}
	var others []*watcher
	for _, w := range ws {
		if floor := max(compacted, floors.Highest(w.start, w.end)); w.pos+1 < floor {
			h.cancelCompacted(w, floor)
			continue
		}
		if blind {
			w.failures = max(w.failures+1, 2)
		}
		others = append(others, w)
	}
	if blind {
		others = h.retries.rest(others)
	}
	h.waitAgain(others)
}

func (h *Hub) cancelCompacted(w *watcher, compacted int64) {
	w.stream.push(&Response{WatchID: w.id, Canceled: true, CompactRevision: compacted}, true)
	w.stream.compacted[w.id] = true
	h.drop(w)
}
