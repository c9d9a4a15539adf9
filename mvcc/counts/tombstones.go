package counts

// A compaction turns dead keys into LSM tombstones. An iterator steps over those inside one call, where a
// scan can neither count them nor stop. So a run remembers how many keys it has lost that way, and stays
// apart from its neighbours until the engine has dropped the tombstones.

const (
	// tombstoneFraction is the part of a full run from which removed keys matter.
	tombstoneFraction = 16
	// lookaheadPages bounds the work of CleanUntil.
	lookaheadPages = 4
)

// tombstoned reports whether r may hold mostly LSM tombstones.
func (x *Index) tombstoned(r *run) bool {
	return r.removed > max(r.count, x.runKeys/tombstoneFraction)
}

// CleanUntil returns where a scan of [start, end) should turn to NextPart at the latest, because many
// LSM tombstones may follow. ok is false if it need not.
func (x *Index) CleanUntil(start, end []byte) (key []byte, ok bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	d, s := &x.mu.dir, span{start, end}
	limit := d.page(start) + lookaheadPages
	for pi, p := range d.pagesIn(s) {
		if pi == limit {
			return p.runs[0].start, true
		}
		if !p.removed {
			continue
		}
		for r := range d.runsIn(pi, s) {
			if x.tombstoned(r) {
				return s.within(r.start, nil).start, true
			}
		}
	}
	return nil, false
}

// CleanFrom is CleanUntil for a descending scan: it may iterate from end down to key. ok is false if
// many LSM tombstones may lie just before end.
func (x *Index) CleanFrom(start, end []byte) (key []byte, ok bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	at := x.mu.dir.last(end)
	p := x.mu.dir.pages[at.page]
	p.mu.Lock()
	defer p.mu.Unlock()
	first := at.run + 1
	for first > 0 && !x.tombstoned(p.runs[first-1]) {
		first--
	}
	if first > at.run {
		return nil, false
	}
	return span{start, end}.within(p.runs[first].start, nil).start, true
}

// releaseTombstoned lets those runs of s be merged whose tombstones are gone. s lies in one page. It stops at the first
// run that still has them, since neighbours share SSTables.
func (x *Index) releaseTombstoned(s span) {
	var small []*run
	x.mu.RLock()
	x.mu.dir.each(s, func(_ *page, r *run, _ []byte) {
		if x.tombstoned(r) && r.weight <= x.runKeys/2 {
			small = append(small, r)
		}
	})
	x.mu.RUnlock()
	for _, r := range small {
		var end []byte
		var weight int64
		if x.withRun(r, func(_ *page, runEnd []byte) { end, weight = runEnd, r.weight }) && x.host.HasTombstones(r.start, end, weight) {
			return
		}
		x.withRun(r, func(*page, []byte) { r.removed = 0 })
	}
}
