package integrity

import (
	"cmp"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// The code in scrub*.go decides when a node checks which keys, and how fast. proxy/admin compares the
// replicas, and the Hasher reads them.
//
// A range is checked in parts of a few megabytes, each at a revision of its own. Every replica
// records each part in its ScrubJournal, so any of them can go on after a restart, a failure, a split or
// a merge. No node has a special role: the voters of a range are ranked by a hash, and each leaves
// those before it some time to begin.

const (
	// maxPoll is the time between two searches for work, and from the start to the first unless the cluster is new.
	maxPoll = time.Minute
	// maxGrace is how long a voter leaves a range to the one before it.
	maxGrace = 5 * time.Minute
	// maxTurn keeps a range that grows faster than it is checked from holding up the others.
	maxTurn = 30 * time.Minute
	// retriesPerInterval is how much sooner a part that did not pass is checked again.
	retriesPerInterval = 8
)

// ScrubSchedule checks the keys of a node's replicas once per interval.
type ScrubSchedule struct {
	NodeID uint64
	// Interval is the time between two checks of a key. Zero or less turns the scrub off.
	Interval time.Duration
	// Founded is set if the cluster has begun without data at this start. No key is older than that, so each is
	// checked within an interval although the first pass waits for half of one.
	Founded bool
	Journal *ScrubJournal
	// Replicas returns the local replicas that serve, in key order.
	Replicas func() []*rangepb.RangeDescriptor
	// Check checks a part that begins at a key, records it in the journals, and returns its end.
	Check func(t *background.Task, rangeID uint64, from []byte) (end []byte, err error)
	// Shared checks the derived state that belongs to no range.
	Shared func(*background.Task) error
}

// Start starts the tasks.
func (s ScrubSchedule) Start(g *background.Group) {
	if s.Interval <= 0 {
		return
	}
	poll := min(s.Interval/2, maxPoll)
	first := poll
	if s.Founded {
		first = s.Interval / 2
	}
	started := g.Now().Add(first - poll) // The voters' turns count from here.
	g.Go(func(t *background.Task) {
		for pause := first; t.Sleep(pause); pause = poll {
			s.round(t, started)
		}
	})
	g.Go(func(t *background.Task) {
		for pause := first; t.Sleep(pause); pause = poll {
			if !s.dueAt(s.Journal.sharedTimes(), t.Now()).After(t.Now()) {
				// It cannot be resumed, and frequent restarts must not have it take the ranges' budget.
				s.Journal.recordShared(t.Now(), false)
				if s.Shared(t) == nil {
					s.Journal.recordShared(t.Now(), true)
				}
			}
		}
	})
}

// dueAt returns when something is to be checked again.
func (s ScrubSchedule) dueAt(x times, now time.Time) time.Time {
	checked := time.Unix(0, x.checked)
	switch {
	case x.checked == 0 || checked.After(now): // never, or the clock was set back
		return time.Time{}
	case x.passed != x.checked:
		return checked.Add(s.Interval / retriesPerInterval)
	}
	return checked.Add(s.Interval)
}

// work is a range that has keys to check.
type work struct {
	desc *rangepb.RangeDescriptor
	rank int
	// from begins the part that has been due longest, since due.
	from []byte
	due  time.Time
}

// workOf reports whether it is this node's turn to check a range.
func (s ScrubSchedule) workOf(d *rangepb.RangeDescriptor, started, now time.Time) (w work, ok bool) {
	w = work{desc: d, rank: rank(d, s.NodeID)}
	active := started // when another voter may last have worked on the range
	for i, p := range s.Journal.parts(d.Span()) {
		if due := s.dueAt(p.times, now); i == 0 || due.Before(w.due) {
			w.from, w.due = p.start, due
		}
		if checked := time.Unix(0, p.checked); checked.After(active) && !checked.After(now) {
			active = checked
		}
	}
	turn := now.Add(-time.Duration(w.rank) * min(s.Interval/2, maxGrace))
	return w, !w.due.After(turn) && !active.After(turn)
}

// round checks the node's own ranges, the longest due first, and then those that others have left.
// Each node takes the latter in another order, so that two seldom do the same work.
func (s ScrubSchedule) round(t *background.Task, started time.Time) {
	var all []work
	for _, d := range s.Replicas() {
		if w, ok := s.workOf(d, started, t.Now()); ok {
			all = append(all, w)
		}
	}
	slices.SortStableFunc(all, func(a, b work) int {
		if a.rank == 0 && b.rank == 0 {
			return a.due.Compare(b.due)
		}
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(weight(a.desc.RangeId, s.NodeID), weight(b.desc.RangeId, s.NodeID)))
	})
	for _, w := range all {
		if w, ok := s.workOf(w.desc, started, t.Now()); ok {
			s.checkRange(t, w)
		}
	}
}

// checkRange checks parts until the range ends or the next is not due. After an error or
// maxTurn, the next round goes on.
func (s ScrubSchedule) checkRange(t *background.Task, w work) {
	for from, began := w.from, t.Now(); t.Sleep(0) && t.Now().Sub(began) < maxTurn; {
		end, err := s.Check(t, w.desc.RangeId, from)
		if err != nil || len(end) == 0 || !w.desc.Span().Contains(end) {
			return
		}
		// A part that is nearly due is taken along, or a pass would keep stopping for the previous one.
		if now := t.Now(); s.dueAt(s.Journal.timesAt(end), now).After(now.Add(s.Interval / 2)) {
			return
		}
		from = end
	}
}

// rank counts the voters that come before a node. A learner checks only itself, and waits for none.
func rank(d *rangepb.RangeDescriptor, node uint64) (before int) {
	if !d.HasVoterOn(node) {
		return 0
	}
	for _, r := range d.Voters() {
		if weight(d.RangeId, r.NodeId) < weight(d.RangeId, node) {
			before++
		}
	}
	return before
}

// weight is SplitMix64 of a range and a node.
func weight(rangeID, node uint64) uint64 {
	x := rangeID*0x9e3779b97f4a7c15 + node
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
