package planner

import (
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A copy of one part in heavyCopy of all writes changes which leaders would be best.
const heavyCopy = 5

// maxCopyTime ends the protection of a copy, because one that is stuck may never be abandoned.
const maxCopyTime = 10 * time.Minute

// copies finds the ranges that a leader is sending to a new replica.
type copies struct {
	copying func(rangeID uint64) bool
	now     time.Time
	// since has the time at which each copy was first found.
	since map[uint64]time.Time
}

// advance begins a look, and forgets the copies that have ended. copying may be nil.
func (c *copies) advance(now time.Time, copying func(rangeID uint64) bool) {
	c.now, c.copying = now, copying
	maps.DeleteFunc(c.since, func(id uint64, _ time.Time) bool { return !c.copying(id) })
}

func (c *copies) has(rangeID uint64) bool {
	if c.copying == nil || !c.copying(rangeID) {
		return false
	}
	if _, known := c.since[rangeID]; !known {
		c.since[rangeID] = c.now
	}
	return c.now.Sub(c.since[rangeID]) < maxCopyTime
}

// carryMuch reports whether a range with a large part of the writes is being copied. With CPU as the limit, no leader
// moves meanwhile: each transfer pauses a range, and the result of the copy may take it back.
func (c *copies) carryMuch(loads map[uint64]*placementpb.NodeLoad) bool {
	var total, most float32
	for _, node := range slices.Sorted(maps.Keys(loads)) {
		for _, r := range loads[node].GetLeads() {
			if total += r.WriteLoad; c.has(r.RangeId) {
				most = max(most, r.WriteLoad)
			}
		}
	}
	return heavyCopy*most > total
}
