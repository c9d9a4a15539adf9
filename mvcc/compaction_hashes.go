package mvcc

import (
	"slices"
	"sync"
)

const (
	// keptCompactionHashes is the number of hashes that etcd keeps.
	keptCompactionHashes = 10
	// compactionHashStep is the number of versions that one Step hashes.
	compactionHashStep = 4096
	// A hash reads the whole store, while a compaction alone reads only what was written since
	// the last one. Stores beyond etcd's default quota, or with more keys than a Hasher holds, skip it.
	MaxCompactionHashBytes = 2 << 30
	maxCompactionHashKeys  = DefaultHashEntries
)

// CompactionHash is the hash of the keyspace at a compaction's revision, taken before that
// compaction removed anything.
type CompactionHash struct {
	Hash uint32
	// Revision is the revision of the compaction. Previous is the compacted revision before it,
	// or -1.
	Revision, Previous int64
}

// CompactionHashes computes the hashes of the last compactions and keeps them in memory, as etcd
// does: HashKV at such a revision gives the same answer before and after the compaction. It is
// safe for concurrent use, but only one caller at a time may Step.
type CompactionHashes struct {
	store *Store
	// walk is the hash in progress, or nil. Only Step uses it.
	walk *compactionWalk

	mu struct {
		sync.Mutex
		observed  bool
		compacted int64
		// recent holds the revisions of the last compactions, with or without a hash.
		recent []int64
		// Both ascend, and all that are done precede those that are pending.
		done, pending []CompactionHash
	}
}

type compactionWalk struct {
	of           CompactionHash
	hasher       *Hasher
	sorter       Sorter // nil in the first walk
	next         []byte // the key at which the next step starts
	replacements int64  // of the store when the walk began
}

// Observe takes the current compacted revision. Each increase after the first call is a
// compaction to hash. It displaces the oldest kept compaction, even if it gets no hash itself.
func (c *CompactionHashes) Observe(compacted int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case !c.mu.observed:
	case compacted <= c.mu.compacted:
		return
	case compacted == 0: // removes nothing, so no Step follows
		c.mu.done = append(c.mu.done, CompactionHash{Hash: NewHasher(0).Sum(), Previous: c.mu.compacted})
	default:
		c.mu.pending = append(c.mu.pending, CompactionHash{Revision: compacted, Previous: c.mu.compacted})
	}
	c.mu.observed, c.mu.compacted = true, compacted
	if c.mu.recent = append(c.mu.recent, compacted); len(c.mu.recent) > keptCompactionHashes {
		c.mu.recent = c.mu.recent[1:]
	}
	displaced := func(h CompactionHash) bool { return h.Revision < c.mu.recent[0] }
	c.mu.done, c.mu.pending = slices.DeleteFunc(c.mu.done, displaced), slices.DeleteFunc(c.mu.pending, displaced)
}

// Get returns the hash of the compaction at rev, or nil. pending reports that it is still to
// be computed.
func (c *CompactionHashes) Get(rev int64) (h *CompactionHash, pending bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := func(h CompactionHash) bool { return h.Revision == rev }
	if i := slices.IndexFunc(c.mu.done, at); i >= 0 {
		found := c.mu.done[i]
		return &found, false
	}
	return nil, slices.ContainsFunc(c.mu.pending, at)
}

// Step does a bounded part of the hashing that must precede SetForgotten(rev), and reports
// whether more remains. Everything up to rev must be applied. A hash that cannot be computed is
// left out, because it must never hold up a compaction; whoever reads the data meets the cause.
// whole reports whether the store has the whole keyspace, and its caller wants it hashed. A sorter
// limits a long history to two walks.
func (c *CompactionHashes) Step(rev int64, whole func() bool, newSorter func() Sorter) (more bool) {
	next, ok := c.oldestPending(rev)
	if !ok {
		c.dropWalk()
		return false
	}
	if c.walk == nil || c.walk.of != next {
		c.dropWalk()
		c.walk = &compactionWalk{of: next, hasher: NewHasher(0), replacements: c.store.replacements.Load()}
		if !c.store.smallEnoughToHash() {
			return c.finish(rev, false)
		}
	}
	w := c.walk
	if !whole() {
		return c.finish(rev, false)
	}
	add := func(e HashEntry) {
		// The compaction keeps a tombstone at its revision, so etcd does not treat the keyspace as empty
		// here, although an ordinary HashKV would.
		e.Live = e.Live || e.Revision == next.Revision
		w.hasher.Add(e)
	}
	var err error
	w.next, err = c.store.hashVersions(w.next, nil, hashWalk{next.Revision, next.Previous, w.hasher, compactionHashStep, add})
	if err != nil || c.store.replacements.Load() != w.replacements {
		return c.finish(rev, false)
	}
	if w.next != nil {
		return true
	}
	if !w.hasher.EndWalk() {
		return c.finish(rev, true)
	}
	if w.sorter == nil {
		w.sorter = newSorter()
		w.hasher.Sorter = w.sorter
	}
	return true
}

func (c *CompactionHashes) dropWalk() {
	if c.walk != nil && c.walk.sorter != nil {
		_ = c.walk.sorter.Close() // Its content is discarded.
	}
	c.walk = nil
}

func (c *CompactionHashes) oldestPending(upTo int64) (h CompactionHash, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.pending) == 0 || c.mu.pending[0].Revision > upTo {
		return h, false
	}
	return c.mu.pending[0], true
}

// finish ends the walk and reports whether another hash up to rev is pending.
func (c *CompactionHashes) finish(rev int64, computed bool) (more bool) {
	w := c.walk
	c.dropWalk()
	c.mu.Lock()
	if len(c.mu.pending) > 0 && c.mu.pending[0] == w.of { // or newer ones have displaced it
		c.mu.pending = c.mu.pending[1:]
		if computed {
			w.of.Hash = w.hasher.Sum()
			c.mu.done = append(c.mu.done, w.of)
		}
	}
	c.mu.Unlock()
	_, more = c.oldestPending(rev)
	return more
}

func (s *Store) smallEnoughToHash() bool {
	keys, countErr := s.counts.count(nil, nil, latestRevision)
	bytes, sizeErr := s.db.EstimateDiskUsage(VersionSpan(nil, nil))
	return countErr == nil && sizeErr == nil && keys <= maxCompactionHashKeys && bytes <= MaxCompactionHashBytes
}
