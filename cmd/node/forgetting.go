package node

import "sync"

// newReplicas pauses compaction while a local replica may still apply revisions that the
// frontier has passed. The frontier does not show that: the feeds of other nodes advance it, too.
// A compaction pass would drop the index rows of those revisions unread, and their old versions
// would stay for ever.
//
// Installing a snapshot restarts the pass, so it is enough to hold it from then until the replica
// has caught up. Safe for concurrent use.
type newReplicas struct {
	// settled reports whether a replica needs no hold, or is counted by arriving.
	settled func(rangeID uint64) bool
	// arriving counts the listed replicas that have not caught up.
	arriving func() int
	// complete reports whether everything up to the forgotten revision is applied.
	complete func() bool

	mu struct {
		sync.Mutex
		installing int
		unsettled  []uint64
		held       bool
	}
}

// add notes a replica whose state is unknown, such as one found at startup.
func (r *newReplicas) add(rangeID uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.unsettled, r.mu.held = append(r.mu.unsettled, rangeID), true
}

// install notes a snapshot that is about to be installed. The caller calls done afterwards.
func (r *newReplicas) install(rangeID uint64) (done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.installing++
	return func() {
		r.add(rangeID)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.mu.installing--
	}
}

// hold reports whether compaction must wait.
func (r *newReplicas) hold() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.mu.unsettled) > 0 && r.settled(r.mu.unsettled[0]) {
		r.mu.unsettled = r.mu.unsettled[1:]
	}
	r.mu.held = r.mu.installing > 0 || len(r.mu.unsettled) > 0 || r.arriving() > 0 || r.mu.held && !r.complete()
	return r.mu.held
}

// newReplicasOf returns the hold of a node's compactor.
func newReplicasOf(c *Core) *newReplicas {
	return &newReplicas{
		settled:  c.replicaSettled,
		arriving: func() int { return c.Cluster.Ranges.Arriving() },
		complete: func() bool { return min(c.Frontier.Complete(nil, nil), c.MVCC.PendingFrom()-1) >= c.MVCC.Forgotten() },
	}
}

// replicaSettled reports whether the proxy knows the state of a local replica. A snapshot can
// arrive before the cut that lists its replica. After that cut the replica serves, counts as
// arriving, or has been removed again.
func (c *Core) replicaSettled(id uint64) bool {
	ranges, local := c.Cluster.Ranges, c.Ranges.Readers.Descriptor(id)
	if !ranges.HasOthers(local) || c.Ranges.Damaged.Has(id) {
		return true
	}
	known := ranges.Shared(id)
	return known != nil && known.ReplicaSetVersion >= local.ReplicaSetVersion
}
