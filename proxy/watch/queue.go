package watch

import (
	"math"
	"slices"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// responseOverhead is the memory of a queued response beside its events, in bytes.
const responseOverhead = 128

// limit returns the bytes above which the stream is full.
func (s *Stream) limit() int {
	most := s.hub.cfg.Limits.StreamBytes
	if s.hub.crowded(s.principal) && s != s.hub.borrower {
		most = min(most/16, s.hub.cfg.Limits.QueuedBytes/128)
	}
	if s.rationed() {
		most = min(most, s.hub.ration())
	}
	return most
}

func (s *Stream) full() bool { return s.bytes > s.limit() }

// push queues a response. An event that one emission gives to several watchers counts once.
func (s *Stream) push(r *Response) {
	if s.closed {
		return
	}
	r.watcher = s.watchers[r.WatchID]
	r.bytes = responseOverhead + eventReference*len(r.events)
	for _, e := range r.events {
		if e.counted != s.hub.emissions {
			r.bytes += e.size
			e.counted = s.hub.emissions
		}
	}
	s.setBytes(s.bytes + r.bytes)
	s.out = append(s.out, r)
	s.wake()
}

// give queues the first of some events, which are all that follow a watcher's position up to the revision done, and
// settles the watcher. It takes whole revisions while the stream has less than ceiling bytes.
func (s *Stream) give(w *watcher, events []*event, done int64, ceiling int) {
	h, ration, starved := s.hub, math.MaxInt, false
	if s.rationed() {
		ration = h.ration()
	}
	// whole ends the revisions before that of e.
	whole, bytes := 0, s.bytes
	for i, e := range events {
		if i > 0 && e.revision != events[i-1].revision {
			whole = i
		}
		stop := i == whole && bytes >= ceiling
		if bytes += eventReference; !stop && w.wantsKind(e.delete) {
			if e.counted != h.emissions {
				bytes += e.size
			}
			ration -= e.size
			stop, starved = ration < 0, ration < 0 && whole == 0
			if w.lacks(e) {
				stop, w.hole = true, e.revision
			}
		}
		if stop {
			events, done = events[:whole], e.revision-1
			h.setBehind(w, true)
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
	if w.pos = max(w.pos, done); starved {
		s.starve(w)
	} else {
		h.settle(w)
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
	if h.stopped[s] {
		s.rejoin()
	}
	if len(s.ready) > 0 {
		h.emissions++
		ceiling := s.bytes + s.limit()/2 + 1
		// The watchers stay in the list meanwhile, so that one that comes again wakes nobody.
		served := 0
		for n := len(s.ready); served < n && s.bytes < ceiling; served++ {
			if w := s.ready[served]; w.group != nil && w.needsHistory() {
				h.settle(w)
			} else if w.group != nil {
				s.give(w, after(w.group.tail, w.pos), h.complete(w.group), ceiling)
			}
		}
		if s.ready = slices.Delete(s.ready, 0, served); len(s.ready) > 0 {
			s.wake()
		}
		s.answerProgress()
	}
	if delete(h.lagging, s); len(s.ready)+len(s.waiting) > 0 {
		s.lag()
	}
	out := s.out
	s.out = nil
	return out
}

// Drained tells that what was taken has been sent: watchers that waited for room read history again.
func (s *Stream) Drained() {
	if s.closed {
		return
	}
	n := 0
	for _, r := range s.out {
		n += r.bytes
	}
	s.setBytes(n)
	s.hub.relieve()
	if s.scanned {
		s.scanned = false
		s.maybeBorrow()
	}
	if !s.full() {
		waiting := s.waiting
		s.waiting = nil
		s.hub.settleAll(waiting)
	}
	s.hub.trimTail()
}

// PendingEvents returns how many events wait for the senders of streams, apart from those in history.
func (h *Hub) PendingEvents() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := 0
	for _, stream := range h.streams {
		for _, r := range stream.out {
			n += r.NumEvents()
		}
		for _, w := range stream.ready {
			if w.group != nil {
				n += len(after(w.group.tail, w.pos))
			}
		}
	}
	return n
}
