package watch

import (
	"math"
	"slices"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// responseOverhead is the memory of a queued response beside its events, in bytes.
const responseOverhead = 128

// limit returns the bytes above which the stream is full.
func (s *Stream) limit() int { return s.hub.budget.limit(s) }

func (s *Stream) full() bool { return s.bytes > s.limit() }

// awaitSender has a watcher whose next events are in the tail wait for Take.
func (s *Stream) awaitSender(w *watcher) {
	if w.state.behind() {
		w.become(stateLagging)
	} else {
		w.become(stateReady)
	}
	s.ready = append(s.ready, w)
	if len(s.ready) == 1 {
		s.hub.retention.lag(s)
		s.wake()
	}
}

// awaitRoom has a watcher that needs history wait until the stream is no longer full.
func (s *Stream) awaitRoom(w *watcher) {
	w.become(stateAwaitingRoom)
	s.waiting = append(s.waiting, w)
	s.hub.retention.lag(s)
}

// push queues a response. An event that one emission gives to several watchers counts once.
func (s *Stream) push(r *Response) {
	if s.closed {
		return
	}
	r.stream, r.watcher = s, s.watchers[r.WatchID]
	r.bytes = responseOverhead + eventReference*len(r.events)
	budget := &s.hub.budget
	for _, e := range r.events {
		r.bytes += budget.charge(e)
	}
	budget.setBytes(s, s.bytes+r.bytes)
	s.out = append(s.out, r)
	s.wake()
}

// give queues the first of some events, which are all that follow a watcher's position up to the revision done, and
// settles the watcher. It takes whole revisions while the stream has less than ceiling bytes.
func (s *Stream) give(w *watcher, events []*event, done int64, ceiling int) {
	budget := &s.hub.budget
	ration := math.MaxInt
	if budget.rationed(s) {
		ration = budget.ration()
	}
	bytes := s.bytes
	starved := false
	whole := 0 // ends the revisions before that of e
	for i, e := range events {
		if i > 0 && e.revision != events[i-1].revision {
			whole = i
		}
		stop := i == whole && bytes >= ceiling
		bytes += eventReference
		if !stop && w.wantsKind(e.delete) {
			bytes += budget.cost(e)
			ration -= e.size
			stop = ration < 0
			starved = stop && whole == 0
			if w.lacks(e) {
				w.hole = e.revision
				stop = true
			}
		}
		if stop {
			events, done = events[:whole], e.revision-1
			w.fallBehind()
			break
		}
	}
	events = slices.Clone(events) // a stream that is not read must hold no others
	if w.noPut || w.noDelete {
		events = slices.DeleteFunc(events, func(e *event) bool { return !w.wantsKind(e.delete) })
	}
	if len(events) > 0 {
		s.pushEvents(w, events, done)
	}
	w.pos = max(w.pos, done)
	if starved {
		budget.starve(w)
	} else {
		w.settle()
	}
}

// pushEvents queues the events that bring a watcher up to the revision done.
func (s *Stream) pushEvents(w *watcher, events []*event, done int64) {
	last := events[len(events)-1].revision
	r := &Response{WatchID: w.id, Revision: last, Fragment: w.fragment, events: events}
	if r.history = events[0].revision <= w.created; r.history {
		// etcd counts the revisions of a batch before it applies filters.
		r.Revision, r.aligned = done, w.queued == 0 && !w.noPut && !w.noDelete
	}
	if invariants.Enabled {
		w.verifyQueued(events)
	}
	w.queued, w.sent = last, true
	s.newest = max(s.newest, last)
	s.push(r)
}

// Take hands the sender what is queued, and then what the tail has for the stream's watchers. They take turns, within
// half of the stream's limit. So live events wait in no queue, and a stream that lags gets larger batches.
func (s *Stream) Take() []*Response {
	h := s.hub
	h.retention.maybeRejoin(s)
	if len(s.ready) > 0 {
		h.budget.beginEmission()
		ceiling := s.bytes + s.limit()/2 + 1
		// The watchers stay in the list meanwhile, so that one that comes again wakes nobody.
		served := 0
		for n := len(s.ready); served < n && s.bytes < ceiling; served++ {
			w := s.ready[served]
			switch {
			case w.ended():
			case w.needsHistory():
				w.settle()
			default:
				s.give(w, after(w.group.tail, w.pos), h.view.completeFor(w.group), ceiling)
			}
		}
		s.ready = slices.Delete(s.ready, 0, served)
		if len(s.ready) > 0 {
			s.wake()
		}
		s.answerProgress()
	}
	h.retention.took(s)
	s.taken, s.takenBytes = s.out, s.bytes
	s.out = nil
	return s.taken
}

// Drained tells that what was taken has been sent: watchers that waited for room read history again.
func (s *Stream) Drained() {
	if s.closed {
		return
	}
	s.taken, s.takenBytes = nil, 0
	s.sender.set(nil, 0)
	n := 0
	for _, r := range s.out {
		n += r.bytes
	}
	budget := &s.hub.budget
	budget.setBytes(s, n)
	budget.relieve()
	if s.scanned {
		s.scanned = false
		budget.setScansSent(s, s.scansSent+1)
	}
	if !s.full() {
		waiting := s.waiting
		s.waiting = nil
		settleAll(waiting)
	}
	s.hub.retention.trim()
}

// PendingEvents returns how many events wait for the senders of streams, apart from those in history.
func (h *Hub) PendingEvents() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := 0
	for _, stream := range h.streams.open {
		for _, r := range stream.out {
			n += r.NumEvents()
		}
		for _, w := range stream.ready {
			if !w.ended() {
				n += len(after(w.group.tail, w.pos))
			}
		}
	}
	return n
}
