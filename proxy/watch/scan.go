package watch

import (
	"errors"
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/wire"
)

// Scan is one read of history. It takes all that was fetched for it, and says how much that should be.
type Scan struct {
	Spans []rangepb.Span
	// After < revision <= UpTo. A History may lower UpTo before it begins, but not to After.
	After, UpTo int64
	// Pick may see rows of other keys than those of Spans too. Take gets the events that it wants.
	Pick func(mvcc.EventRow) bool
	Take func(mvcc.Event) error
	// The replica that is read may be behind the one that Config.EventsComplete speaks for. If it
	// has not written out a deletion for which Needs is true, the error is ErrLater.
	Needs func(mvcc.PendingSpan) bool

	// Floors has the keys that may lack events above After. The read must not include more of them than Spans do.
	Floors mvcc.Thresholds
	// Bytes is how much the scan should bring. Density is the bytes per revision to expect, or 0.
	Bytes   int
	Density float64
	// Previous reports whether the further events of a revision should carry previous versions.
	Previous func(revision int64) bool
	// Stop is asked before more is fetched, and ends the read if it returns true. Pick has seen
	// every row below the revision.
	Stop func(revision int64) bool
}

// Walk is Stop and Pick for a History that fetches one row at a time.
func (s *Scan) Walk(row mvcc.EventRow) (want, more bool) {
	if s.Stop(row.Revision) {
		return false, false
	}
	return s.Pick(row), true
}

// ride is the part of a watcher in the task it rides in. From nextTask until
// taskDone it belongs to the task, and so does the watcher's pos, which stays as it is.
type ride struct {
	// upTo is the last revision that the watcher may take here: what is newer is not
	// complete for it, or not in history yet.
	upTo int64
	// share is the bytes that its stream should get of one read.
	share  int
	riding *riding
}

// riding is the riders of one span, and the events that some of them want: those of their kinds with after < revision <= upTo.
type riding struct {
	watchers              []*watcher
	after, upTo           int64
	puts, deletes, prevKV bool
	share, bytes          int
	events                []*event
}

func (r *riding) add(w *watcher) {
	w.ride.riding = r
	r.watchers = append(r.watchers, w)
	r.after, r.upTo = min(r.after, w.pos), max(r.upTo, w.ride.upTo)
	r.puts, r.deletes = r.puts || !w.noPut, r.deletes || !w.noDelete
	r.prevKV = r.prevKV || w.prevKV
	r.share = max(r.share, w.ride.share)
}

// TaskResult is what a Task found, beside the events.
type TaskResult struct {
	// done is the revision up to which the ridings have all events.
	done int64
	// rows that were walked, and bytes that were kept.
	rows, bytes int
	err         error
	// failed are the watchers that miss an event because of err.
	failed []*watcher
}

// runBytes bounds a run, except that an event is never cut.
const runBytes = 64 << 10

// scanner is the state of a running Task.
type scanner struct {
	*Task
	TaskResult
	match matcher[*riding]
	// row is the last one, without its key. wanting are the ridings that have yet to take its event.
	row     mvcc.EventRow
	wanting []*riding
	// revisionBytes were kept of its revision.
	revisionBytes int
	// run is the last event if that is a run, and running are the ridings that have it.
	run     *event
	running []*riding
	enough  bool
}

// Run carries the task out.
func (t *Task) Run(history History) TaskResult {
	s := &scanner{Task: t, TaskResult: TaskResult{done: t.UpTo}, match: newMatcher[*riding]()}
	scan := &Scan{After: t.After, UpTo: t.UpTo, Pick: s.pick, Take: s.take, Needs: t.needs, Stop: s.stop, Floors: t.floors}
	prevKV := false
	for _, w := range t.riders {
		r, ok := s.match.get(w.start, w.end)
		if !ok {
			r = &riding{after: w.pos}
			s.match.add(w.start, w.end, r)
			scan.Spans = append(scan.Spans, w.span())
		}
		r.add(w)
		prevKV = prevKV || w.prevKV
		scan.Density = max(scan.Density, w.density)
	}
	scan.Bytes = t.bytesToFetch()
	scan.Previous = func(revision int64) bool { return prevKV && (revision != s.row.Revision || !s.large()) }
	s.err = history.Scan(scan)
	if s.done = min(s.done, scan.UpTo); s.err != nil {
		s.done = max(s.row.Revision-1, t.After)
	}
	if s.err != nil && !errors.Is(s.err, ErrLater) {
		s.failed = slices.DeleteFunc(slices.Clone(t.riders), func(w *watcher) bool {
			wants := w.pos < s.row.Revision && s.row.Revision <= w.ride.upTo && w.wantsKind(s.row.Delete)
			return !wants || !slices.Contains(s.wanting, w.ride.riding)
		})
		if len(s.wanting) == 0 {
			s.failed = t.riders // it is the index that cannot be read
		}
	}
	return s.TaskResult
}

// bytesToFetch returns how much the task should bring, so that no stream is expected to get more than half of its limit.
// Many narrow watchers thus need few scans, and each scan costs every watcher a message.
func (t *Task) bytesToFetch() int {
	most := t.limits.StreamBytes / 2
	parts := make(map[*Stream]float64)
	largest := 0.0
	for _, w := range t.riders {
		parts[w.stream] += w.part
		largest = max(largest, parts[w.stream])
	}
	if largest > 0 && largest < 1 {
		most = int(min(float64(most)/largest, float64(t.budget)))
	}
	return min(t.budget, most)
}

// large reports whether the rest of the current revision is kept as runs.
func (s *scanner) large() bool { return s.revisionBytes >= s.limits.CatchUpBytes }

func (s *scanner) stop(revision int64) bool {
	if revision == s.row.Revision || !s.enough && s.rows < s.limits.ReadRows {
		return false
	}
	s.done = revision - 1
	return true
}

func (s *scanner) pick(row mvcc.EventRow) bool {
	if row.Revision != s.row.Revision {
		s.revisionBytes, s.run = 0, nil
	}
	s.rows++
	s.wanting = s.wanting[:0]
	s.match.each(row.Key, func(r *riding) {
		if r.after < row.Revision && row.Revision <= r.upTo && (row.Delete && r.deletes || !row.Delete && r.puts) {
			s.wanting = append(s.wanting, r)
		}
	})
	s.row = mvcc.EventRow{Revision: row.Revision, Delete: row.Delete}
	return len(s.wanting) > 0
}

// take gives the event of the last row to the ridings that want it.
func (s *scanner) take(m mvcc.Event) error {
	if !slices.ContainsFunc(s.wanting, func(r *riding) bool { return r.prevKV }) {
		m.PrevKv = nil
	}
	e, before := s.run, 0
	switch {
	case !s.large():
		e = newEvent(&m)
	case e == nil || e.delete != m.Delete || len(e.run.encoded)+sizeOf(&m) > runBytes || !slices.Equal(s.running, s.wanting):
		e = &event{revision: m.Revision, sub: m.Sub, delete: m.Delete, run: new(run)}
		s.run, s.running = e, append(s.running[:0], s.wanting...)
	default:
		before = e.size
	}
	if e.run != nil {
		e.run.encoded = wire.AppendEvent(e.run.encoded, eventType(m.Delete), m.Kv, nil)
		e.run.n++
		e.size = eventOverhead + cap(e.run.encoded)
	}
	s.bytes += e.size - before
	s.revisionBytes += e.size - before
	for _, r := range s.wanting {
		if before == 0 {
			r.events = append(r.events, e)
			s.bytes += eventReference * len(r.watchers)
		}
		r.bytes += e.size - before
		s.enough = s.enough || r.bytes >= r.share || s.bytes >= s.budget
	}
	s.wanting = s.wanting[:0]
	return nil
}

// needs reports whether a rider is owed events of a deletion in this task.
func (t *Task) needs(p mvcc.PendingSpan) bool {
	deleted := rangepb.Span{Start: p.Start, End: p.End}
	return slices.ContainsFunc(t.riders, func(w *watcher) bool {
		return !w.noDelete && w.pos < p.Revision && p.Revision <= w.ride.upTo && deleted.Overlaps(w.span())
	})
}
