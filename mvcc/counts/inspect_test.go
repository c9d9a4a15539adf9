package counts

// Runs returns the number of runs.
func (x *Index) Runs() int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	n := 0
	for _, p := range x.mu.dir.pages {
		n += len(p.runs)
	}
	return n
}

// newest returns the revision of the newest entry, 0 if there is none.
func (h *history) newest() int64 {
	if h.tailRev != 0 {
		return h.tailRev
	}
	return h.packedRev
}
