package watch

// principal is the streams of one client. It has a bounded part of the queues, and takes turns with the
// others at the readers of history.
type principal struct {
	name    string
	streams int
	// queued is the sum of its streams' bytes.
	queued int
	// served numbers the last read of history that was its turn.
	served int64
	// starved has streams by number (ration.go). It is nil unless the principal is in Hub.starving.
	starved map[int64]*Stream
}

// belongTo gives a stream to the principal of a name. The empty name is for streams without a watcher.
func (s *Stream) belongTo(name string) {
	if s.principal != nil && s.principal.name == name {
		return
	}
	bytes := s.bytes
	s.leavePrincipal()
	if s.principal = s.hub.principals[name]; s.principal == nil {
		// It goes last, or a principal could take every turn by opening its streams again.
		s.principal = &principal{name: name, served: s.hub.reads}
		s.hub.principals[name] = s.principal
	}
	s.principal.streams++
	s.setBytes(bytes)
	s.resume() // it may have starved
}

// leavePrincipal stops counting the stream and its bytes.
func (s *Stream) leavePrincipal() {
	if p := s.principal; p != nil {
		s.setBytes(0)
		delete(p.starved, s.number)
		s.hub.relieve()
		if p.streams--; p.streams == 0 {
			delete(s.hub.principals, p.name)
		}
	}
}

// excess returns what a principal has queued beyond its part, which is three quarters of the limit.
func (h *Hub) excess(p *principal) int { return max(p.queued-h.cfg.Limits.QueuedBytes/4*3, 0) }

// crowded reports whether a principal's streams must make do with short queues. The excess of others
// does not count against it.
func (h *Hub) crowded(p *principal) bool {
	return h.excess(p) > 0 || h.queued-h.excesses > h.cfg.Limits.QueuedBytes
}

// maybeBorrow lets a stream that has just sent what a scan brought keep its whole limit while it catches up, unless
// another one does. Otherwise clients that do not read could make the scans too small to gain on the writes.
func (s *Stream) maybeBorrow() {
	h := s.hub
	if b := h.borrower; b != nil && (b.closed || b.bytes == 0 && !b.readsHistory()) {
		h.borrower = nil
	}
	if h.borrower == nil && h.crowded(s.principal) && s.readsHistory() {
		h.borrower = s
	}
}

func (s *Stream) readsHistory() bool {
	for _, w := range s.watchers { // in any order
		if w.group != nil && w.needsHistory() {
			return true
		}
	}
	return false
}

// waitedLonger reports whether a watcher's turn comes before another's: by principal, then by arrival.
func (w *watcher) waitedLonger(other *watcher) bool {
	if a, b := w.stream.principal.served, other.stream.principal.served; a != b {
		return a < b
	}
	return w.since < other.since
}
