package watch

import (
	"cmp"
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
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
// It ends where the watchers of some span have enough, so that all stay together; those
// that are not reached come next. One whose stream has no room takes what fits, and
// holds nobody back.
type Task struct {
	// After and UpTo say which revisions: After < revision <= UpTo.
	After, UpTo int64
	riders      []*watcher
	limits      Limits
	// budget is the bytes that the riders' streams should get together.
	budget int
	floors mvcc.Thresholds
	// retry: the history of its riders has failed more than once.
	retry bool
}

// nextTask returns the next read of history to carry out, if there is one.
//
// By turns it begins with the watcher that is farthest behind, so that it comes
// to where others are and they go on as one, and with the one that has waited
// longest of the principal whose turn it is, so that none waits for long whatever
// others come behind it.
func (h *Hub) nextTask() (*Task, bool) {
	if len(h.tasks) == 0 {
		return nil, false
	}
	var first *watcher
	farthest := h.reads%2 == 0
	h.sift(func(w *watcher) bool {
		switch {
		case w.group == nil:
			return false
		case w.stream.full() || !w.needsHistory():
			// Meanwhile other watchers have filled its stream, or a new one has extended the tail.
			h.settle(w)
			return false
		}
		w.ride = ride{upTo: h.complete(w.group), share: w.stream.limit() / 2}
		if !w.noDelete {
			w.ride.upTo = min(w.ride.upTo, h.cfg.EventsComplete(w.start, w.end, w.pos))
		}
		if w.pos >= w.ride.upTo {
			h.park(w)
			if w.ride.upTo < h.complete(w.group) {
				w.heldBack = true
				h.heldBack++
			}
			return false
		}
		// A live watcher reads only its gap, while the tail has room to wait for it. A backlog is not cut there, since etcd's is not.
		if w.pos >= max(w.created, w.hole) && h.buffered() < h.cfg.Limits.BufferBytes/2 {
			w.ride.upTo = min(w.ride.upTo, w.group.floor)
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
	t := &Task{After: first.pos, limits: h.cfg.Limits, floors: h.cfg.Floors(), retry: first.failures > 1}
	h.retries.running = h.retries.running || t.retry
	cohort := h.cohortOf(first)
	h.sift(func(w *watcher) bool {
		// The task would not reach watchers that are far ahead, and they could ride in
		// another.
		if w.pos < t.After || w.pos-t.After > int64(h.cfg.Limits.ReadRows) || w.pos >= w.ride.upTo || h.cohortOf(w) != cohort {
			return true
		}
		if w.pos > t.After && t.floors.Hides(t.After+1, w.start, w.end) {
			return true // its keys may lack the beginning, which would fail the task
		}
		t.riders = append(t.riders, w)
		t.UpTo = max(t.UpTo, w.ride.upTo)
		if w.stream.read != h.reads {
			w.stream.read = h.reads
			t.budget = min(t.budget+w.ride.share, h.cfg.Limits.ReadBytes)
		}
		return false
	})
	h.running++
	return t, true
}

// sift keeps those of the waiting watchers for which keep is true.
func (h *Hub) sift(keep func(*watcher) bool) {
	h.tasks = slices.DeleteFunc(h.tasks, func(w *watcher) bool { return !keep(w) })
}

// taskDone takes what a task found. A fault of the engine ends the streams of the
// watchers that it concerns with that error.
func (h *Hub) taskDone(t *Task, res TaskResult) {
	h.running--
	h.readRows += int64(res.rows)
	h.retries.running = h.retries.running && !t.retry
	here := slices.DeleteFunc(slices.Clone(t.riders), func(w *watcher) bool { return w.group == nil })
	if errors.Is(res.err, mvcc.ErrCompacted) {
		h.compactedUnder(t, here)
		return
	}
	for _, w := range res.failed {
		if w.group != nil {
			w.stream.fail(res.err)
		}
	}
	var unreached []*watcher
	later := errors.Is(res.err, ErrLater)
	// The watchers of a stream come together, so that it counts their events once.
	slices.SortStableFunc(here, func(a, b *watcher) int { return cmp.Compare(a.stream.number, b.stream.number) })
	for i, w := range here {
		s, ridden := w.stream, w.ride
		w.ride, w.density, s.scanned = ride{}, 0, true
		if w.failures++; !later {
			w.failures = 0
			w.density = float64(res.bytes) / float64(max(res.done-t.After, 1))
		}
		if i == 0 || s != here[i-1].stream {
			h.emissions++
		}
		switch done := min(res.done, ridden.upTo); {
		case s.err != nil:
		case done <= w.pos:
			unreached = append(unreached, w)
		default:
			events := after(ridden.riding.events, w.pos)
			s.give(w, events[:len(events)-len(after(events, done))], done, s.limit()/2*3+1)
		}
		if i+1 == len(here) || s != here[i+1].stream {
			s.answerProgress() // the positions count too
		}
	}
	if later {
		unreached = h.retries.rest(unreached)
	}
	h.waitAgain(unreached)
}

// waitAgain puts watchers that a task did not reach back into the queue, at the place
// that they had.
func (h *Hub) waitAgain(ws []*watcher) {
	for _, w := range ws {
		w.ride = ride{}
	}
	h.tasks = append(h.tasks, ws...)
}

// maxBlindRetries last some seconds.
const maxBlindRetries = 10

// compactedUnder cancels those riders of a task whose history is removed: that of some rider is, just
// above the revision after.
func (h *Hub) compactedUnder(t *Task, ws []*watcher) {
	_, compacted := h.frontier.Revision()
	floors, first := h.cfg.Floors(), t.riders[0]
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
	w.stream.push(&Response{WatchID: w.id, Canceled: true, CompactRevision: compacted})
	w.stream.compacted[w.id] = true
	h.drop(w)
}
