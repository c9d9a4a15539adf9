package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	// largeEntryBytes is the size from which an applied entry stays in memory while it is sent again.
	largeEntryBytes = 4 << 20
	// maxResent is one entry for each follower of five replicas.
	maxResent = 4
	// resentTicks is how long an entry stays after its last use.
	resentTicks = 10
)

// resendCache holds the large applied entries that a leader has just read for followers. raft repeats its
// append to a probed follower for every heartbeat response. If each repeat read the entry from the engine,
// responses would arrive faster than the worker can take them.
type resendCache struct {
	entries []resentEntry // oldest first
}

type resentEntry struct {
	entry     *raftpb.Entry
	idleTicks int
}

// get returns the entry at an index, or nil.
func (c *resendCache) get(index uint64) *raftpb.Entry {
	for i := range c.entries {
		if r := &c.entries[i]; r.entry.GetIndex() == index {
			r.idleTicks = 0
			return r.entry
		}
	}
	return nil
}

// offer keeps an applied entry, if it is large.
func (c *resendCache) offer(e *raftpb.Entry) {
	if len(e.GetData()) < largeEntryBytes {
		return
	}
	if len(c.entries) == maxResent {
		c.entries = slices.Delete(c.entries, 0, 1)
	}
	c.entries = append(c.entries, resentEntry{entry: e})
}

// tick drops the entries that are no longer asked for.
func (c *resendCache) tick() {
	for i := range c.entries {
		c.entries[i].idleTicks++
	}
	c.entries = slices.DeleteFunc(c.entries, func(r resentEntry) bool { return r.idleTicks > resentTicks })
}
