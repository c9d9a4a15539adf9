package clock

// Sampler turns frequent observations of the newest revision into a few marks a second, and into none
// while the revision stays. The zero value is ready, and its first observation is always stored.
type Sampler struct {
	// stored is the newest mark that was taken from the sampler. takenMs is when that was.
	stored  Mark
	takenMs int64
	// idle is the last observation of stored.Revision, and changed the first one of the newest revision
	// after that. Either may be zero. Without a stored mark, idle is the first observation, so that the oldest
	// mark shows the revision at which a cluster began.
	idle, changed Mark
	// last is the newest observation.
	last Mark
}

// Observe notes the newest revision at a date.
func (s *Sampler) Observe(m Mark) {
	if m.UnixMs <= 0 || m.Revision <= 0 {
		return
	}
	s.last = m
	if s.stored == (Mark{}) && s.idle == (Mark{}) {
		s.idle = m
	}
	switch {
	case s.changed == Mark{} && m.Revision == s.stored.Revision:
		s.idle = m
	case m.Revision != s.changed.Revision:
		s.changed = m
	}
}

// Due reports whether the revision has changed, and no marks were taken in the last second.
func (s *Sampler) Due(nowUnixMs int64) bool {
	return s.changed != Mark{} && (nowUnixMs-s.takenMs >= secondMs || nowUnixMs < s.takenMs)
}

// Pending returns the marks that Take would.
func (s *Sampler) Pending() Marks {
	switch {
	case s.changed == Mark{}:
		return nil
	case s.idle == Mark{} || s.idle == s.stored || s.idle.UnixMs >= s.changed.UnixMs || s.idle.Revision > s.changed.Revision:
		return Marks{s.changed}
	}
	return Marks{s.idle, s.changed}
}

// Take returns the marks to store, and forgets them.
func (s *Sampler) Take(nowUnixMs int64) Marks {
	marks := s.Pending()
	if len(marks) > 0 {
		*s = Sampler{stored: s.changed, takenMs: nowUnixMs, idle: s.last}
	}
	return marks
}
