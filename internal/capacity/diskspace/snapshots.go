package diskspace

import (
	"errors"
	"fmt"
	"math"
	"strings"
)

// ErrSnapshotTooLarge is how a node refuses a range's snapshot for lack of disk space. Only its text reaches the sender
// and the planner, so that is part of the protocol.
var ErrSnapshotTooLarge = errors.New("the snapshot does not fit on the disk")

// SnapshotTooLarge returns ErrSnapshotTooLarge with its figures.
func SnapshotTooLarge(neededBytes, roomBytes int64) error {
	return fmt.Errorf("%w: it needs at least %d MiB more", ErrSnapshotTooLarge, (neededBytes-roomBytes)>>20+1)
}

// IsSnapshotTooLarge reports whether a text quotes ErrSnapshotTooLarge.
func IsSnapshotTooLarge(text string) bool { return strings.Contains(text, ErrSnapshotTooLarge.Error()) }

// SnapshotRoom returns how many more bytes of snapshots the disk takes. It may be negative. A new replica
// must leave the disk clear of the reserve. One that its range counts on may borrow half of the reserve.
func (u Usage) SnapshotRoom(countedOn bool) int64 {
	if u.unreadable() {
		return largest
	}
	kept := IsClear(u.ReserveBytes())
	if countedOn {
		kept = u.ReserveBytes() / 2
	}
	return int64(min(u.Free, largest)) - int64(kept)
}

// RangeBytes returns the size up to which two of the node's replicas can take snapshots at once. It
// stops falling at the reserve, where the node accepts no more puts.
func (u Usage) RangeBytes() int64 {
	return max(u.SnapshotRoom(true), int64(u.ReserveBytes()/2)) / 2
}

// RefusedRangeBytes returns the size to which a range is split after the node has refused its snapshot.
// It is unlimited if the disk is so full that splits would not help.
func (u Usage) RefusedRangeBytes(countedOn bool) int64 {
	room := u.SnapshotRoom(countedOn)
	if room < int64(u.ReserveBytes()/4) {
		return math.MaxInt64
	}
	return room / 2
}
