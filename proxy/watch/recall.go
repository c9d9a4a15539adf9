package watch

import (
	"maps"
	"slices"
	"sync"
)

// While the queues are crowded, the hub takes back the events that wait for clients which do not read. Their watchers
// return to the first of them, and read history if the client ever goes on.

// sender is what the hub knows of the goroutine that sends a stream's responses. Its lock is taken after Hub.mu.
type sender struct {
	sync.Mutex
	// waiting is the response whose message is being sent, or nil. Only meanwhile may the hub change the responses
	// that were taken. messageBytes is the size of that message.
	waiting      *Response
	messageBytes int
	// quiet: nothing was sent since the last RecallUnread.
	quiet bool
}

func (s *sender) set(waiting *Response, messageBytes int) {
	s.Lock()
	defer s.Unlock()
	s.waiting, s.messageBytes = waiting, messageBytes
	s.quiet = false
}

// Send calls send, which may wait for the client, and must use no response but through m. Meanwhile the hub may recall
// the events that follow: the message's response then has no more, and later ones may be Void.
func (m *Message) Send(send func() error) error {
	if s := m.of.stream; s != nil {
		s.sender.set(m.of, m.bytes)
		defer s.sender.set(nil, 0)
	}
	return send()
}

// RecallUnread empties the queues of the streams that have sent nothing since its last call, if the queues are crowded.
func (h *Hub) RecallUnread() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.budget.queued <= h.budget.part() {
		return
	}
	for _, number := range slices.Sorted(maps.Keys(h.streams.open)) {
		if s := h.streams.open[number]; s.bytes > 0 {
			s.recallIfQuiet()
		}
	}
	h.budget.relieve()
	h.catchUp.wakeReaders()
}

// recallIfQuiet stops a stream that was quiet at the last call too, and takes back its events.
func (s *Stream) recallIfQuiet() {
	s.sender.Lock()
	defer s.sender.Unlock()
	if !s.sender.quiet {
		s.sender.quiet = true
		return
	}
	s.hub.retention.suspend(s)
	unsent, inHand := s.out, s.takenBytes
	if r := s.sender.waiting; r != nil {
		unsent, inHand = slices.Concat([]*Response{r}, s.taken, s.out), s.sender.messageBytes
	}
	kept := s.recall(unsent)
	s.out = slices.DeleteFunc(s.out, func(r *Response) bool { return r.recalled })
	budget := &s.hub.budget
	budget.setBytes(s, min(s.bytes, inHand+kept+responseOverhead*len(s.out)))
	if kept == 0 {
		budget.setScansSent(s, 0)
	}
}

// recall takes back the events of some responses, of which those that are sent may be nil. It returns the bytes of the
// events that must stay: those before a progress response, which vouches for them, and those of watchers that are not suspended.
func (s *Stream) recall(responses []*Response) (kept int) {
	vouched := false
	for _, r := range slices.Backward(responses) {
		switch {
		case r == nil || r.recalled || r.Created || r.Canceled:
		case !r.HasEvents():
			vouched = true
			r.events = nil // It may still point to those that were sent.
		case !vouched && r.watcher.rewind(r.events[0].revision-1):
			r.events, r.recalled = nil, true
		default:
			for _, e := range r.events {
				kept += e.size
			}
		}
	}
	return kept
}

// rewind returns a watcher of a stopped stream to an earlier position, and reports whether its state allows that.
func (w *watcher) rewind(pos int64) bool {
	if w.state == stateIdle {
		w.stream.hub.groups.leave(w)
		w.become(stateSuspended)
	}
	if w.state != stateSuspended {
		return false
	}
	w.pos = pos
	w.queued = min(w.queued, pos)
	return true
}
