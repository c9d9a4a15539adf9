// Package diskspace has the limits that follow from a disk's free space: its reserve, the Raft logs that it keeps, and the
// snapshots that it takes. It measures nothing.
package diskspace

import (
	"cmp"
	"math"
)

// The code in space*.go defines when a node has enough storage space. The write path, snapshots, the
// planner and the cluster's status all use these limits, which are ordered so that the planner
// never causes what the others reject:
//
//	free disk space          below it, a node
//	1.625 reserves, or 10%   receives a replica only if no other node can
//	1.375 reserves, or 5%    gives replicas away
//	1.25 reserves            accepts no new replica; having rejected puts, still does
//	1 reserve                rejects puts
//
// The reserve is a quarter of the volume, and at most 256 MiB.

const (
	// Reserve is the free disk space, in bytes, that is kept for deletes, compactions and work in
	// flight. A small volume has less: see ReserveOf.
	Reserve = 256 << 20

	receiveReserves, receiveShare   = 1.625, 0.1
	giveAwayReserves, giveAwayShare = 1.375, 0.05
	// The margins on the quota are larger, since one alarm stops the puts of all nodes.
	receiveQuotaShare, giveAwayQuotaShare = 0.8, 0.9

	// The space above the reserve must last for sheddingSeconds. At leastSheddingRate, the largest request still passes in time.
	sheddingSeconds, leastSheddingRate = 30, 1 << 20
)

// ReserveOf returns the reserve of a volume of the given size, which is 0 if it is unknown.
func ReserveOf(volumeBytes uint64) uint64 {
	return min(cmp.Or(volumeBytes/4, Reserve), Reserve)
}

// IsClear returns the free disk space from which a node is clear of a reserve: it accepts new
// replicas, and puts again.
func IsClear(reserve uint64) uint64 { return reserve + reserve/4 }

// Usage is what a node reports, in bytes.
type Usage struct {
	// Used is what counts against the quota, or without one the size of the engine.
	Used uint64
	// Free is the free disk space, or 0 if the node cannot read it.
	Free uint64
	// Quota is 0 if there is none.
	Quota uint64
	// FreeKnown says that the node has read Free, so that 0 means a full disk.
	FreeKnown bool
	// Reserve is that of the node's volume. 0 stands for the largest.
	Reserve uint64
}

// ReserveBytes returns the free disk space below which the node rejects puts.
func (u Usage) ReserveBytes() uint64 { return min(cmp.Or(u.Reserve, Reserve), Reserve) }

func (u Usage) unreadable() bool { return u.Free == 0 && !u.FreeKnown }

// RejectsPuts reports whether the disk is known to be below the reserve.
func (u Usage) RejectsPuts() bool { return !u.unreadable() && u.Free < u.ReserveBytes() }

// Room returns how many more bytes of replicas the node should receive. It may be negative.
func (u Usage) Room() int64 {
	return u.above(max(receiveReserves*float64(u.ReserveBytes()), receiveShare*u.disk()), receiveQuotaShare)
}

// Excess, if positive, is how many bytes of replicas the node should give away.
func (u Usage) Excess() int64 {
	return -u.above(max(giveAwayReserves*float64(u.ReserveBytes()), giveAwayShare*u.disk()), giveAwayQuotaShare)
}

// IsTight reports whether the disk is known to have less than a reserve of Room. Garbage and the replicas that have moved away must then go soon.
func (u Usage) IsTight() bool { return !u.unreadable() && u.Room() < int64(u.ReserveBytes()) }

// SheddingRate returns the bytes a second that a range may write to a node whose ranges are moving.
// Faster writes could fill its disk before the moves have freed it.
func (u Usage) SheddingRate() int64 {
	if u.unreadable() {
		return largest
	}
	return max((int64(min(u.Free, largest))-int64(u.ReserveBytes()))/sheddingSeconds, leastSheddingRate)
}

// Capacity returns how many more bytes of replicas the node can hold at most. It is not less
// than Room. A disk that cannot be read sets no limit here, because the node has no reserve then.
func (u Usage) Capacity() int64 {
	if u.unreadable() {
		u.Free = math.MaxUint64
	}
	return u.above(float64(IsClear(u.ReserveBytes())), 1)
}

// Size returns how much the node could hold if it held nothing else: its disk, or its quota if that is less. It is 0 if both are unknown.
func (u Usage) Size() int64 {
	switch {
	case u.unreadable():
		return int64(min(u.Quota, largest))
	case u.Quota > 0:
		return int64(min(float64(u.Quota), u.disk()))
	}
	return int64(u.disk())
}

// largest keeps sums of the results far from overflowing.
const largest = math.MaxInt64 / 4

func (u Usage) disk() float64 { return float64(min(u.Used, largest) + min(u.Free, largest)) }

// above returns the bytes that fit before the free space falls to free, or a share of the quota
// is used.
func (u Usage) above(free, quotaShare float64) int64 {
	fit := float64(min(u.Free, largest)) - free
	if u.Quota > 0 {
		fit = min(fit, quotaShare*float64(u.Quota)-float64(min(u.Used, largest)))
	}
	return int64(fit)
}
