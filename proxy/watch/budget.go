package watch

// queueBudget counts the bytes that wait to be sent, by stream and by principal, and decides how much each stream may
// queue. ration.go has its rule for tenants. Hub.mu guards it.
type queueBudget struct {
	limits *Limits

	// queued is the sum of the streams' bytes, and excesses the part of it that principals have beyond theirs.
	queued, excesses int
	// principals are those with streams, by name.
	principals map[string]*principal
	// starving are those with starved streams.
	starving []*principal
	// ofReaders is the part of queued that belongs to streams whose clients have shown that they read.
	ofReaders int
	// emission numbers what a stream is given at once, from the tail or from history.
	emission uint64
}

// assign counts a stream and its bytes for the principal of a name. If that is new, served is its last turn.
func (b *queueBudget) assign(s *Stream, name string, served int64) {
	bytes := s.bytes
	b.release(s)
	p := b.principals[name]
	if p == nil {
		p = &principal{name: name, served: served}
		b.principals[name] = p
	}
	p.streams++
	s.principal = p
	b.setBytes(s, bytes)
}

// release stops counting a stream and its bytes.
func (b *queueBudget) release(s *Stream) {
	p := s.principal
	if p == nil {
		return
	}
	b.setBytes(s, 0)
	delete(p.starved, s.number)
	b.relieve()
	p.streams--
	if p.streams == 0 {
		delete(b.principals, p.name)
	}
}

// setBytes records how much a stream has queued or is sending.
func (b *queueBudget) setBytes(s *Stream, n int) {
	p := s.principal
	b.excesses -= b.excess(p)
	b.queued += n - s.bytes
	p.queued += n - s.bytes
	b.excesses += b.excess(p)
	if s.isRead() {
		b.ofReaders += n - s.bytes
	}
	s.bytes = n
}

// beginEmission begins to give a stream events. One that several of its watchers get in one emission counts once.
func (b *queueBudget) beginEmission() { b.emission++ }

// cost returns the bytes that an event would add in this emission.
func (b *queueBudget) cost(e *event) int {
	if e.counted == b.emission {
		return 0
	}
	return e.size
}

// charge returns the cost of an event, and makes it free for the rest of the emission.
func (b *queueBudget) charge(e *event) int {
	cost := b.cost(e)
	e.counted = b.emission
	return cost
}

// limit returns the bytes above which a stream is full. Streams that are read have a part of their own, or the
// others could make their scans too small to gain on the writes.
func (b *queueBudget) limit(s *Stream) int {
	most := b.limits.StreamBytes
	if b.crowded(s.principal) && (!s.isRead() || b.ofReaders > b.part()) {
		most = min(most/16, b.limits.QueuedBytes/128)
	}
	if b.rationed(s) {
		most = min(most, b.ration())
	}
	return most
}

// part is what one principal may queue, and also all streams that are read.
func (b *queueBudget) part() int { return b.limits.QueuedBytes / 4 * 3 }

// excess returns what a principal has queued beyond its part.
func (b *queueBudget) excess(p *principal) int { return max(p.queued-b.part(), 0) }

// crowded reports whether a principal's streams must make do with short queues. The excess of others
// does not count against it.
func (b *queueBudget) crowded(p *principal) bool {
	return b.excess(p) > 0 || b.queued-b.excesses > b.limits.QueuedBytes
}

// isRead reports whether the stream's client has shown that it reads. One scan does not show that, because gRPC
// takes a first message of any size.
func (s *Stream) isRead() bool { return s.scansSent >= 2 }

// setScansSent records how many scans a stream has sent.
func (b *queueBudget) setScansSent(s *Stream, n int) {
	bytes := s.bytes
	b.setBytes(s, 0)
	s.scansSent = n
	b.setBytes(s, bytes)
}
