package watch

import "github.com/hawser-kv/hawser/proto/rangepb"

// watcher is one watch of one stream: a position in the events of its span. It waits in exactly one place, which
// its state names. Hub.mu guards the fields that change, unless they say otherwise.
type watcher struct {
	id         int64
	stream     *Stream
	start, end []byte // end empty: to the end of the keyspace
	// release is that of its Admit.
	release func()

	// compacted is the compacted revision when it was created. An event of that revision has
	// no previous value, whether or not the node still holds one (etcd/W12).
	compacted int64

	options

	// asked is the start revision in the request, 0 for "from now on". first is the revision that this means, or
	// a later one where it has rejoined. created is the current revision of that request.
	asked, first, created int64

	state watcherState
	// group is that of its span, and nil while it is suspended and once it has ended.
	group *group
	// pos: everything at or below it has been queued. It is not kept up to date while the watcher is idle.
	pos int64
	// hole is a revision that it must read from history, although the tail reaches back further.
	hole int64
	// place is its index in group.idle or group.parked.
	place int

	// since says when it began to wait for a read of history: catchUp counts them.
	since int64
	// failures counts the reads of history in a row that ended with ErrLater.
	failures int
	// density is the bytes per revision that its last read found, or 0. part is the fraction of them that its span had.
	density, part float64
	ride          ride

	// sent: events were queued for it since the last progress interval, in whatever state.
	sent bool
	// queued is the revision of its last queued event, or 0.
	queued int64
	// overtaken: it has lost a previous version, so what is queued for it is not sent. This is not a state, because
	// only the stream's sender uses it, without the lock, and also after the watcher has ended.
	overtaken bool
}

// options are those of the client's request. They never change.
type options struct {
	prevKV, fragment, progress bool
	noPut, noDelete            bool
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

// settle finds the place for a watcher that has left its last one: with the readers of history, with its stream if its
// next events are in the tail or the stream is full, and otherwise with its group.
func (w *watcher) settle() {
	s, g := w.stream, w.group
	history := w.needsHistory()
	switch {
	case history && !s.full():
		s.hub.catchUp.enqueue(w)
	case history:
		s.awaitRoom(w)
	case len(g.tail) > 0 && g.tail[len(g.tail)-1].revision > w.pos:
		s.awaitSender(w)
	default:
		w.become(stateIdle)
		g.idle = g.idle.with(w)
		s.answerProgress() // no step may come for long
	}
}

// settleAll settles those of some watchers that have not ended.
func settleAll(watchers []*watcher) {
	for _, w := range watchers {
		if !w.ended() {
			w.settle()
		}
	}
}

// fallBehind notes that the sender has not kept up with a watcher. In any state but stateReady, that is known already.
func (w *watcher) fallBehind() {
	if w.state == stateReady {
		w.become(stateLagging)
	}
}

func (w *watcher) ended() bool { return w.state == stateEnded }
