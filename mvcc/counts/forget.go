package counts

// Forget folds the history at or below rev: counts below it are refused from
// now on. It is called before the versions and events go that only revisions
// below rev need. A revision below the forgotten one changes nothing.
func (x *Index) Forget(rev int64) {
	x.mu.Lock()
	if rev <= x.mu.forgotten {
		x.mu.Unlock()
		return
	}
	x.mu.forgotten = rev
	x.mu.Unlock()
	x.ForgetSpan(nil, nil, func(_, _ []byte) int64 { return rev })
}

// ForgetSpan is Forget for GC thresholds that differ by span. It folds the history of each run that
// overlaps [start, end) up to the lowest threshold of the run's keys, which lowest returns under the
// index's locks. By then the Scanner reports these thresholds, and the caller refuses counts below them.
func (x *Index) ForgetSpan(start, end []byte, lowest func(start, end []byte) int64) {
	// Page by page, so that nobody waits for the whole.
	for {
		x.mu.RLock()
		s := x.mu.dir.head(span{start, end}, 1)
		x.mu.RUnlock()
		x.releaseTombstoned(s)
		if x.foldRuns(s, lowest) {
			x.mu.Lock()
			x.mu.dir.merge(s, x.runKeys/2)
			x.mu.Unlock()
		}
		if !endBefore(s.end, end) {
			return
		}
		start = s.end
	}
}

// foldRuns folds the runs that overlap s, and reports whether some can be merged.
func (x *Index) foldRuns(s span, lowest func(start, end []byte) int64) (canMerge bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	x.mu.dir.each(s, func(p *page, r *run, end []byte) {
		r.lists.dropAll() // the history that made them worthwhile is about to go
		if r.hist.oldest() != 0 || r.loaded > noHistory || r.settled < r.asOf {
			cutter{runKeys: x.runKeys, forgotten: lowest(r.start, end)}.fold(r)
		}
		p.removed = p.removed || r.removed > 0
	})
	return x.mu.dir.canMerge(s, x.runKeys/2)
}
