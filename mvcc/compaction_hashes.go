package mvcc

import (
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
		// recent are the last compactions in ascending order, with or without a hash.
		recent []*observedCompaction
	}
}

// observedCompaction has its Hash if computed is set. The lock guards these two and pending.
type observedCompaction struct {
	CompactionHash
	pending, computed bool
}

type compactionWalk struct {
	of           *observedCompaction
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
	o := &observedCompaction{CompactionHash: CompactionHash{Revision: compacted}}
	if n := len(c.mu.recent); n > 0 {
		o.Previous = c.mu.recent[n-1].Revision
		switch {
		case compacted <= o.Previous:
			return
		case compacted == 0: // removes nothing, so no Step follows
			o.Hash, o.computed = NewHasher(0).Sum(), true
		default:
			o.pending = true
		}
	}
	if c.mu.recent = append(c.mu.recent, o); len(c.mu.recent) > keptCompactionHashes {
		c.mu.recent = c.mu.recent[1:]
	}
}

// Get returns the hash of the compaction at rev, or nil. pending reports that it is still to
// be computed.
func (c *CompactionHashes) Get(rev int64) (h *CompactionHash, pending bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range c.mu.recent {
		if o.Revision == rev && o.computed {
			return new(o.CompactionHash), false
		}
		pending = pending || o.Revision == rev && o.pending
	}
	return nil, pending
}

// Step does a bounded part of the hashing that must precede SetForgotten(rev), and reports
// whether more remains. Everything up to rev must be applied. A hash that cannot be computed is
// left out, because it must never hold up a compaction; whoever reads the data meets the cause.
// whole reports whether the store has the whole keyspace, and its caller wants it hashed. A sorter
// limits a long history to two walks.
func (c *CompactionHashes) Step(rev int64, whole func() bool, newSorter func() Sorter) (more bool) {
	next := c.oldestPending(rev)
	if c.walk != nil && c.walk.of != next { // newer ones have displaced it
		c.dropWalk()
	}
	if next == nil {
		return false
	}
	if c.walk == nil {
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
	if c.walk.sorter != nil {
		_ = c.walk.sorter.Close() // Its content is discarded.
	}
	c.walk = nil
}

// oldestPending returns the next compaction to hash at or below a revision, or nil.
func (c *CompactionHashes) oldestPending(upTo int64) *observedCompaction {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range c.mu.recent {
		if o.pending && o.Revision <= upTo {
			return o
		}
	}
	return nil
}

// finish ends the walk and reports whether another hash up to rev is pending.
func (c *CompactionHashes) finish(rev int64, computed bool) (more bool) {
	o := c.walk.of
	c.mu.Lock()
	o.Hash, o.computed, o.pending = c.walk.hasher.Sum(), computed, false
	c.mu.Unlock()
	c.dropWalk()
	return c.oldestPending(rev) != nil
}

func (s *Store) smallEnoughToHash() bool {
	keys, countErr := s.counts.count(s.counts.keys(), nil, nil, latestRevision)
	bytes, sizeErr := s.db.EstimateDiskUsage(VersionSpan(nil, nil))
	return countErr == nil && sizeErr == nil && keys <= maxCompactionHashKeys && bytes <= MaxCompactionHashBytes
}
