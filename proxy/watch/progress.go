package watch

import (
	"maps"
	"slices"
)

// maxWanted bounds the progress requests that wait on one stream. A further one replaces the last.
const maxWanted = 64

// progressWaiters has the streams whose progress requests each step must look at again. Hub.mu guards it.
type progressWaiters struct {
	streams []*Stream
}

// add lists a stream, unless it is listed.
func (p *progressWaiters) add(s *Stream) {
	if !s.listed {
		s.listed = true
		p.streams = append(p.streams, s)
	}
}

// answer answers the requests whose time has come, and drops the streams that have none left.
func (p *progressWaiters) answer() {
	p.streams = slices.DeleteFunc(p.streams, func(s *Stream) bool {
		s.answerProgress()
		s.listed = !s.closed && len(s.wanted) > 0
		return !s.listed
	})
}

// RequestProgress asks for a response that promises that everything up to current, or up to the
// last notification if that is later, has been sent (etcd/W16). It is answered when all watchers of the
// stream have got there, whatever later requests or notifications name. A stream without watchers, with one
// that was asked to start in the future, or with one that a compaction ended and its client has
// not cancelled, gets no answer, as from etcd.
func (s *Stream) RequestProgress(current int64) {
	if len(s.watchers) == 0 || len(s.compacted) > 0 {
		return
	}
	for _, w := range s.watchers {
		if w.asked > current {
			return
		}
	}
	current = max(current, s.notified)
	s.hub.progress.add(s)
	if n := len(s.wanted); n > 0 {
		current = max(current, s.wanted[n-1])
		s.wanted = s.wanted[:min(n, maxWanted-1)]
	}
	s.wanted = append(s.wanted, current)
	s.hub.progress.answer()
}

// answerProgress sends one response for each request that all watchers have reached. Clients resume
// every watcher of the stream after its revision. So if one has had a later event or promise already,
// or begins later, each watcher gets a response of its own instead, once for all those requests.
func (s *Stream) answerProgress() {
	if s.closed || len(s.wanted) == 0 {
		return
	}
	revision, ok := s.reached(s.wanted[0])
	if !ok {
		return
	}
	together := revision >= max(s.newest, s.notified)
	for _, w := range s.watchers { // in any order
		together = together && revision >= w.first-1
	}
	for len(s.wanted) > 0 && s.wanted[0] <= revision {
		if s.wanted = s.wanted[1:]; together {
			s.push(&Response{WatchID: InvalidWatchID, Revision: revision})
			s.newest = revision
		}
	}
	if !together {
		highest := s.newest
		for _, id := range slices.Sorted(maps.Keys(s.watchers)) {
			// One that was created after the request may begin later than that.
			if own := s.watchers[id].promises(); own >= s.watchers[id].first-1 {
				s.push(&Response{WatchID: id, Revision: own})
				highest = max(highest, own)
			}
		}
		s.newest = highest
	}
}

// reached returns the revision up to which all watchers of the stream were sent everything, if
// that is at least wanted. A watcher that was not there is asked first the next time.
func (s *Stream) reached(wanted int64) (int64, bool) {
	if w := s.slowest; w != nil && w.group != nil && w.promises() < wanted {
		return 0, false
	}
	s.slowest = nil
	revision := int64(-1)
	for _, w := range s.watchers {
		promised := w.promises()
		if promised < wanted {
			s.slowest = w
			return 0, false
		}
		if revision < 0 || promised < revision {
			revision = promised
		}
	}
	return max(revision, wanted), true
}

// promises returns the revision that a progress response may name for a watcher. One that lags
// may never reach the frontier of busy keys, so its position counts, unless the stream has
// had a later event or answer: clients resume all its watchers after that revision.
func (w *watcher) promises() int64 {
	switch {
	case w.state == stateIdle:
		return w.stream.hub.view.completeFor(w.group)
	case w.pos >= w.stream.newest:
		return w.pos
	}
	return -1
}
