package space

import "math"

// minFreeForLogs is the free disk space below which Raft logs stay short.
const minFreeForLogs = 1 << 30

// NodeLogLimit returns how many bytes of Raft log the disk allows for all ranges together: an eighth
// of what would be free without them.
func NodeLogLimit(freeBytes, logBytes uint64) uint64 {
	if freeBytes == math.MaxUint64 { // unknown
		return 0
	}
	return (freeBytes + logBytes) / 8
}

// LogLimit returns how many bytes of Raft log a range of the given size may retain for an absent
// replica. Replaying an entry writes about twice as much as installing its data from a snapshot.
// Retention must never be what fills the disk.
func LogLimit(freeBytes uint64, rangeBytes int64, measured bool) uint64 {
	if freeBytes < minFreeForLogs {
		return 0
	}
	if !measured {
		return math.MaxUint64 // as after a restart; the node's budget still applies
	}
	return uint64(rangeBytes)/2 + 1
}
