package planner

import (
	"time"
)

// maxCopyTime ends the protection of a copy, because one that is stuck may never be abandoned.
const maxCopyTime = 10 * time.Minute

// copyInProgress reports whether a leader has been sending a range to a new replica, for less than maxCopyTime.
func (l *Leaders) copyInProgress(rangeID uint64) bool {
	if !l.copying(rangeID) {
		return false
	}
	if _, known := l.copies[rangeID]; !known {
		l.copies[rangeID] = l.now
	}
	return l.now.Sub(l.copies[rangeID]) < maxCopyTime
}
