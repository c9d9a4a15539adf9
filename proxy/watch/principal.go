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
	// starved has streams by number (ration.go). It is nil unless the principal is in queueBudget.starving.
	starved map[int64]*Stream
}

// belongTo gives a stream to the principal of a name. The empty name is for streams without a watcher.
func (s *Stream) belongTo(name string) {
	if s.principal != nil && s.principal.name == name {
		return
	}
	// A new principal goes last, or it could take every turn by opening its streams again.
	s.hub.budget.assign(s, name, s.hub.catchUp.reads)
	s.resume() // it may have starved
}

// waitedLonger reports whether a watcher's turn comes before another's: by principal, then by arrival.
func (w *watcher) waitedLonger(other *watcher) bool {
	if a, b := w.stream.principal.served, other.stream.principal.served; a != b {
		return a < b
	}
	return w.since < other.since
}
