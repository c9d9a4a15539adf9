package node

import "math"

// minFreeForLogs is the free disk space below which Raft logs stay short.
const minFreeForLogs = 1 << 30

// logLimit returns how much Raft log a range may retain for an absent replica. Replaying an entry
// writes about twice as much as installing its data from a snapshot. Retention must never be what
// fills the disk.
func (c *Core) logLimit(rangeID uint64) uint64 {
	if c.Store.FreeBytes() < minFreeForLogs {
		return 0
	}
	size, measured := c.Statistics.Bytes(rangeID)
	if !measured {
		return math.MaxUint64 // as after a restart; the node's budget still applies
	}
	return uint64(size)/2 + 1
}
