package node

import "math"

// minFreeForLogs is the free disk space below which Raft logs stay short.
const minFreeForLogs = 1 << 30

// logLimit returns how much Raft log a range may retain for an absent replica. Replaying an entry
// writes about twice as much as installing its data from a snapshot. Retention must never be what
// fills the disk or the quota.
func (c *Core) logLimit(rangeID uint64) uint64 {
	if q := c.quota; c.Store.FreeBytes() < minFreeForLogs || q.bytes > 0 && q.base.Load()+q.admitted.Load() > q.bytes/4*3 {
		return 0
	}
	size, measured := c.Statistics.Bytes(rangeID)
	if !measured {
		return math.MaxUint64 // as after a restart; the node's budget still applies
	}
	return uint64(size)/2 + 1
}
