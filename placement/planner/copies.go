package planner

import (
	"maps"
	"time"
)

// maxCopyTime ends the protection of a copy, because one that is stuck may never be abandoned.
const maxCopyTime = 10 * time.Minute

// copies finds the ranges that a leader is sending to a new replica.
type copies struct {
	copying func(rangeID uint64) bool
	now     time.Time
	// since has the time at which each copy was first found.
	since map[uint64]time.Time
}

// advance begins a look, and forgets the copies that have ended.
func (c *copies) advance(now time.Time) {
	c.now = now
	maps.DeleteFunc(c.since, func(id uint64, _ time.Time) bool { return !c.copying(id) })
}

func (c *copies) has(rangeID uint64) bool {
	if !c.copying(rangeID) {
		return false
	}
	if _, known := c.since[rangeID]; !known {
		c.since[rangeID] = c.now
	}
	return c.now.Sub(c.since[rangeID]) < maxCopyTime
}
