package engine

const (
	// Tables are merged for what is deleted in them when that is minGarbageBytes, or
	// a quotaPart of the quota if that is less, and a garbagePart of what is in use:
	// so what is rewritten stays in proportion to what is freed, and what the engine
	// takes to what is in it.
	minGarbageBytes = 64 << 20
	quotaPart       = 16
	garbagePart     = 4
	// reservePart of the disk's reserve also bounds minGarbageBytes, for the sake of a small volume.
	reservePart = 4
	// flushLooks is how many looks there are at least between two flushes for the
	// sake of what was removed, unless room is short.
	flushLooks = 30
	// logsPart of the least garbage is how much the logs hold at least, when room is
	// short, for a flush for their own sake.
	logsPart = 4
	// minTruncatedBytes is more than logs vary by while all replicas keep up.
	minTruncatedBytes = 32 << 20
	// On a tight disk, one part in tightPart of the least garbage is worth a trim, or a compaction of the Raft logs.
	tightPart = 4
)

// Reclaimer decides when the tables are merged so that what compactions of the
// keyspace have removed becomes free. The engine by itself merges a level when it
// is full: what is deleted in a store that does not grow would stay for ever.
// It belongs to one goroutine.
//
// The engine's estimate of what is deleted may be half of it or less. It is good
// enough for when a merge is worth its work. But while room is short, puts are
// refused for what the estimate leaves out: then it decides nothing.
type Reclaimer struct {
	// Tight is set while garbage could keep replicas from moving to this node.
	Tight bool

	minGarbage int64
	// left is the garbage that the last merge could not free: an estimate that is
	// wrong, or what somebody still reads.
	left int64
	// flushed is up to which compaction the deletions are in tables, looks how often
	// it was looked since.
	flushed int64
	looks   int
	// merged is up to which compaction the deletions were in the tables that the last
	// merge took, -1 before the first. rest counts the looks until the next merge that
	// is made because room is short.
	merged int64
	rest   int
	// trimmed is the size after the last Trim.
	trimmed Size
	// longestRaftLogs is the peak size of the Raft logs since they were last compacted.
	longestRaftLogs int64
}

// NewReclaimer returns a Reclaimer for an engine that was just opened. quotaBytes
// bounds Size.InUse, 0 if nothing does. reserve is that of its disk.
func NewReclaimer(quotaBytes int64, reserve uint64) *Reclaimer {
	r := &Reclaimer{minGarbage: min(minGarbageBytes, int64(reserve)/reservePart), looks: flushLooks, merged: -1}
	if quotaBytes > 0 {
		r.minGarbage = min(r.minGarbage, quotaBytes/quotaPart)
	}
	return r
}

// WantsFlush looks whether the engine should be flushed, given up to which
// compaction of the keyspace all is removed: what is deleted is known of tables only,
// and a small deletion may hide a large value. low: room is short. Then the logs are
// made tables, too, which take less: the logs have every row a second time, as a
// command.
func (r *Reclaimer) WantsFlush(s Size, removed int64, low bool) bool {
	r.looks++
	if low && s.Logs > 0 && s.Logs >= r.minGarbage/logsPart {
		return true
	}
	return removed > r.flushed && (low || r.looks > flushLooks)
}

// Flushed notes a flush, before which all was removed up to a compaction.
func (r *Reclaimer) Flushed(removed int64) { r.flushed, r.looks = removed, 0 }

// WantsRaftLogCompaction takes the size of the entries that all Raft logs retain, and reports
// once when it has fallen far enough from its peak for CompactRaftLogs to be worth its work.
func (r *Reclaimer) WantsRaftLogCompaction(retained int64) bool {
	r.longestRaftLogs = max(r.longestRaftLogs, retained)
	if r.longestRaftLogs-retained < max(r.least(minTruncatedBytes), retained) {
		return false
	}
	r.longestRaftLogs = retained
	return true
}

// least returns the garbage that is worth freeing, given the usual amount.
func (r *Reclaimer) least(usual int64) int64 {
	if r.Tight {
		return min(usual, r.minGarbage/tightPart)
	}
	return usual
}

// WantsTrim reports whether a replica may have been excised since the last Trim, or a corrupt blob
// file is in the way, and there is enough garbage to look into it.
func (r *Reclaimer) WantsTrim(s Size) bool {
	r.trimmed.cutTables = min(r.trimmed.cutTables, s.cutTables)
	return s.Garbage >= r.least(r.minGarbage) &&
		(s.ingests > r.trimmed.ingests || s.cutTables > r.trimmed.cutTables || s.corruptBlob != r.trimmed.corruptBlob)
}

// Trimmed notes the sizes before and after a Trim.
func (r *Reclaimer) Trimmed(before, after Size) {
	r.trimmed = before
	if after.ingests == before.ingests {
		r.trimmed = after
	}
}

// WantsMerge looks whether the tables should be merged now: when the estimate of
// what is deleted in them is large; or when room is short and something may have been
// removed since the last merge.
func (r *Reclaimer) WantsMerge(s Size, low bool) bool {
	r.rest--
	r.left = min(r.left, s.Garbage)
	if s.Garbage-r.left >= max(r.minGarbage, s.InUse/garbagePart) {
		return true
	}
	return low && r.flushed > r.merged && r.rest <= 0
}

// HasMerged reports whether a merge has covered all that was removed up to a compaction. It is
// false before the first merge, because an earlier process may have left garbage.
func (r *Reclaimer) HasMerged(removed int64) bool { return r.merged >= removed }

// Merged notes what is left after a merge that began after the last flush, and how
// many looks it took. A merge that is made because room is short, which may free
// little, leaves as much time to others.
func (r *Reclaimer) Merged(s Size, looks int) {
	r.left, r.merged, r.rest = s.Garbage, r.flushed, looks
}
