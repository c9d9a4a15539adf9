package watch

import "github.com/hawser-kv/hawser/proto/rangepb"

// watcher is one watch of one stream: a position in the events of its span. It waits in exactly one place, which
// Hub.settle chooses.
type watcher struct {
	id         int64
	stream     *Stream
	start, end []byte // end empty: to the end of the keyspace
	// release is that of its Admit.
	release func()

	// compacted is the compacted revision when it was created. An event of that revision has
	// no previous value, whether or not the node still holds one (etcd/W12).
	compacted int64

	prevKV, fragment, progress bool
	noPut, noDelete            bool

	// asked is the start revision in the request, 0 for "from now on". first is the revision that this means, or
	// a later one where it has rejoined. created is the current revision of that request.
	asked, first, created int64

	// group is that of its span, and nil while it is suspended and once it has ended.
	group *group
	// pos: everything at or below it has been queued. It is not kept up to date while the watcher is idle.
	pos int64
	// hole is a revision that it must read from history, although the tail reaches back further.
	hole int64
	// idle: it is in group.idle. parked: it is in group.parked. place is its index there.
	idle, parked bool
	place        int
	// heldBack: it is parked for the events of a deletion of a span.
	heldBack bool
	// behind: it has needed history, or lagged in the tail, since it was last idle.
	behind bool

	// since says when it began to wait for a read of history: the hub counts them.
	since int64
	// failures counts the reads of history in a row that ended with ErrLater.
	failures int
	// density is the bytes per revision that its last read found, or 0.
	density float64
	ride    ride

	// sent since the last progress interval.
	sent bool
	// queued is the revision of its last queued event, or 0.
	queued int64
	// overtaken: it has lost a previous version, so what is queued for it is not sent. Only the stream's sender uses this.
	overtaken bool
}

func (w *watcher) span() rangepb.Span { return rangepb.Span{Start: w.start, End: w.end} }

func (w *watcher) wantsKind(isDelete bool) bool {
	if isDelete {
		return !w.noDelete
	}
	return !w.noPut
}

// wantsPrevious reports whether it gets the previous version of an event, or may get some of a run.
func (w *watcher) wantsPrevious(e *event) bool {
	return w.prevKV && (e.replaces || e.run != nil) && e.revision > w.compacted
}

// needsHistory reports whether its next events are not in the tail.
func (w *watcher) needsHistory() bool { return w.pos < max(w.group.floor, w.hole) }

// lacks reports whether only history has what the watcher needs of an event of the tail.
func (w *watcher) lacks(e *event) bool {
	return e.span || e.remote && e.previous == nil && w.wantsPrevious(e)
}

// settle puts a watcher that is in no place where it waits for its next events: with the readers of history, with its
// stream if those are in the tail or the stream is full, and otherwise with its group.
func (h *Hub) settle(w *watcher) {
	s, g := w.stream, w.group
	switch history := w.needsHistory(); {
	case history && !s.full():
		h.setBehind(w, true)
		h.waits++
		w.since = h.waits
		h.tasks = append(h.tasks, w)
	case history:
		h.setBehind(w, true)
		s.waiting = append(s.waiting, w)
		s.lag()
	case len(g.tail) > 0 && g.tail[len(g.tail)-1].revision > w.pos:
		if s.ready = append(s.ready, w); len(s.ready) == 1 {
			s.lag()
			s.wake()
		}
	default:
		h.setBehind(w, false)
		w.idle, g.idle = true, g.idle.with(w)
		s.answerProgress() // no step may come for long
	}
}

// settleAll settles those of some watchers that have not ended.
func (h *Hub) settleAll(watchers []*watcher) {
	for _, w := range watchers {
		if w.group != nil {
			h.settle(w)
		}
	}
}

// rouse settles those idle watchers of a group again that have something to get. The span has had nothing for them up
// to the revision quiet.
func (h *Hub) rouse(g *group, quiet int64, concerned func(*watcher) bool) {
	idle := g.idle
	g.idle = idle[:0]
	for i, w := range idle {
		if idle[i] = nil; !concerned(w) {
			g.idle = g.idle.with(w)
			continue
		}
		w.idle, w.pos = false, max(w.pos, quiet)
		h.settle(w)
	}
}

func (h *Hub) setBehind(w *watcher, behind bool) {
	switch {
	case behind && !w.behind:
		h.slow++
	case !behind && w.behind:
		h.slow--
	}
	w.behind = behind
}
