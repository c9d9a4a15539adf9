package diskspace

import "math"

// From ampleFreeBytes on, the Raft logs of a node may have at least ampleLogBytes.
const ampleFreeBytes, ampleLogBytes = 1 << 30, 2 << 30

// NodeLogLimit returns how many bytes of Raft log the disk allows for all ranges together, given what they
// have now. mostBytes is what the node's memory allows.
//
// With ample space that is an eighth of what would be free without the logs. Otherwise it is a third of what
// would be free beyond the reserve, so that retention is never what stops the puts. A quarter of the reserve
// always remains, for followers that are a moment behind.
func (u Usage) NodeLogLimit(logBytes, mostBytes uint64) uint64 {
	switch {
	case u.unreadable() || u.Free == math.MaxUint64:
		return ampleLogBytes
	case u.Free >= ampleFreeBytes:
		return max(min((u.Free+logBytes)/8, mostBytes), ampleLogBytes)
	}
	spare := u.SnapshotRoom(false) + int64(logBytes)
	return uint64(max(spare/3, int64(u.ReserveBytes()/4)))
}

// LogLimit returns how many bytes of Raft log a range of the given size may retain for an absent
// replica, within NodeLogLimit. Replaying an entry writes about twice as much as installing its data from a snapshot.
func LogLimit(rangeBytes int64, measured bool) uint64 {
	if !measured {
		return math.MaxUint64 // as after a restart
	}
	return uint64(rangeBytes)/2 + 1
}
