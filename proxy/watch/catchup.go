package watch

import (
	"cmp"
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
)

// catchUp has the watchers that need history, and gathers them into shared reads. Hub.mu guards it, except for the
// signals. A Task runs without that lock, between nextTask and taskDone.
type catchUp struct {
	cfg      *Config
	frontier *Frontier
	view     *view
	tails    *tails
	budget   *queueBudget
	// Each of work wakes a reader of history, and rest the task that calls Hub.TickRetries.
	work []background.Signal
	rest background.Signal

	// queue has the watchers that wait for a read. waits numbers them.
	queue []*watcher
	waits int64
	// retries has the watchers whose history could not be read.
	retries retries
	// reads counts those that were begun, running those in flight, and readRows the rows of those that are done.
	reads, readRows int64
	running         int
}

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

// enqueue has a watcher wait for a read, behind those that wait already.
func (c *catchUp) enqueue(w *watcher) {
	c.waits++
	w.since = c.waits
	c.requeue(w)
}

// requeue has a watcher wait for a read, with the turn that it had.
func (c *catchUp) requeue(w *watcher) {
	w.become(stateAwaitingRead)
	c.queue = append(c.queue, w)
}

// busy reports whether a watcher waits for a read, or a read is in flight.
func (c *catchUp) busy() bool { return len(c.queue)+c.running > 0 }

// wakeReaders wakes the readers of history if a watcher waits for them.
func (c *catchUp) wakeReaders() {
	if len(c.queue) == 0 {
		return
	}
	for i := range c.work {
		c.work[i].Notify()
	}
}

// park has a watcher wait with its group, because history has nothing for it yet.
func (c *catchUp) park(w *watcher) {
	g := w.group
	if w.ride.upTo < c.view.completeFor(g) {
		w.become(stateHeldBack)
	} else {
		w.become(stateParked)
	}
	g.parked = g.parked.with(w)
	c.view.block(g)
}

// unpark has the parked watchers of a group ask for history again.
func (c *catchUp) unpark(g *group) {
	for _, w := range g.parked {
		c.requeue(w)
	}
	clear(g.parked)
	g.parked = g.parked[:0]
}

// nextTask returns the next read of history to carry out, if there is one.
//
// By turns it begins with the watcher that is farthest behind, so that it comes
// to where others are and they go on as one, and with the one that has waited
// longest of the principal whose turn it is, so that none waits for long whatever
// others come behind it.
func (c *catchUp) nextTask() (*Task, bool) {
	c.sift(c.planRide)
	farthest := c.reads%2 == 0
	first := c.firstRider(farthest)
	if first == nil {
		return nil, false // all wait for the frontier
	}
	c.reads++
	if !farthest {
		first.stream.principal.served = c.reads
	}
	t := &Task{After: first.pos, limits: c.cfg.Limits, floors: c.cfg.Floors(), retry: first.failures > 1}
	c.retries.running = c.retries.running || t.retry
	cohort := c.cohortOf(first)
	c.sift(func(w *watcher) bool {
		// The task would not reach watchers that are far ahead, and they could ride in
		// another.
		if w.pos < t.After || w.pos-t.After > int64(c.cfg.Limits.ReadRows) || w.pos >= w.ride.upTo || c.cohortOf(w) != cohort {
			return true
		}
		if w.pos > t.After && t.floors.Hides(t.After+1, w.start, w.end) {
			return true // its keys may lack the beginning, which would fail the task
		}
		w.become(stateRiding)
		t.riders = append(t.riders, w)
		t.UpTo = max(t.UpTo, w.ride.upTo)
		if w.stream.read != c.reads {
			w.stream.read = c.reads
			t.budget = min(t.budget+w.ride.share, c.cfg.Limits.ReadBytes)
		}
		return false
	})
	c.running++
	return t, true
}

// planRide works out how far a queued watcher may read now. If it has nothing to read, planRide sends it to another
// place and reports false.
func (c *catchUp) planRide(w *watcher) bool {
	switch {
	case w.ended():
		return false
	case w.stream.full() || !w.needsHistory():
		// Meanwhile other watchers have filled its stream, or a new one has extended the tail.
		w.settle()
		return false
	}
	w.ride = ride{upTo: c.view.completeFor(w.group), share: w.stream.limit() / 2}
	if !w.noDelete {
		w.ride.upTo = min(w.ride.upTo, c.cfg.EventsComplete(w.start, w.end, w.pos))
	}
	if w.pos >= w.ride.upTo {
		c.park(w)
		return false
	}
	// A live watcher reads only its gap, while the tail has room to wait for it. A backlog is not cut there, since etcd's is not.
	if w.pos >= max(w.created, w.hole) && c.tails.bytes() < c.cfg.Limits.BufferBytes/2 {
		w.ride.upTo = min(w.ride.upTo, w.group.floor)
	}
	return true
}

// firstRider returns the queued watcher at which the next read begins, or nil. It is the one that is farthest behind
// among those with the fewest failures, or else the one whose turn it is.
func (c *catchUp) firstRider(farthest bool) (first *watcher) {
	for _, w := range c.queue {
		switch {
		case w.failures > 1 && c.retries.running:
		case first == nil || farthest && w.pos < first.pos && w.failures == first.failures,
			farthest && w.failures < first.failures, !farthest && w.waitedLonger(first):
			first = w
		}
	}
	return first
}

// sift keeps those of the waiting watchers for which keep is true.
func (c *catchUp) sift(keep func(*watcher) bool) {
	c.queue = slices.DeleteFunc(c.queue, func(w *watcher) bool { return !keep(w) })
}

// taskDone takes what a task found. A fault of the engine ends the streams of the
// watchers that it concerns with that error.
func (c *catchUp) taskDone(t *Task, res TaskResult) {
	c.running--
	c.readRows += int64(res.rows)
	c.retries.running = c.retries.running && !t.retry
	here := slices.DeleteFunc(slices.Clone(t.riders), (*watcher).ended)
	if errors.Is(res.err, mvcc.ErrCompacted) {
		c.compactedUnder(t, here)
		return
	}
	for _, w := range res.failed {
		if !w.ended() {
			w.stream.fail(res.err)
		}
	}
	var unreached []*watcher
	later := errors.Is(res.err, ErrLater)
	// The watchers of a stream come together, so that it counts their events once.
	slices.SortStableFunc(here, func(a, b *watcher) int { return cmp.Compare(a.stream.number, b.stream.number) })
	for i, w := range here {
		s, ridden := w.stream, w.ride
		w.ride = ride{}
		s.scanned = true
		if later {
			w.failures++
			w.density = 0
		} else {
			w.failures = 0
			w.density = float64(res.bytes) / float64(max(res.done-t.After, 1))
			w.part = float64(ridden.riding.bytes) / float64(max(res.bytes, 1))
		}
		if i == 0 || s != here[i-1].stream {
			c.budget.beginEmission()
		}
		done := min(res.done, ridden.upTo)
		switch {
		case s.err != nil:
			w.become(stateFailed)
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
		unreached = c.retries.rest(unreached)
	}
	c.waitAgain(unreached)
}

// waitAgain puts watchers that a task did not reach back into the queue, at the place
// that they had.
func (c *catchUp) waitAgain(ws []*watcher) {
	for _, w := range ws {
		w.ride = ride{}
		c.requeue(w)
	}
}

// maxBlindRetries last some seconds.
const maxBlindRetries = 10

// compactedUnder cancels those riders of a task whose history is removed: that of some rider is, just
// above the revision after.
func (c *catchUp) compactedUnder(t *Task, ws []*watcher) {
	_, compacted := c.frontier.Revision()
	floors := c.cfg.Floors()
	first := t.riders[0]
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
			w.stream.cancelCompacted(w, floor)
			continue
		}
		if blind {
			w.failures = max(w.failures+1, 2)
		}
		others = append(others, w)
	}
	if blind {
		others = c.retries.rest(others)
	}
	c.waitAgain(others)
}
