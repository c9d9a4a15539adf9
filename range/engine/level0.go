package engine

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// Level0Depth returns the largest number of SSTables in level 0 whose spans contain the same key.
// Pebble starts LSM compactions by this number. It can be far below the number of sublevels,
// because a table that overlaps only its predecessor still adds a sublevel.
func Level0Depth(db *pebble.DB) (int, error) {
	levels, err := db.SSTables()
	if err != nil {
		return 0, err
	}
	byStart, byEnd := levels[0], slices.Clone(levels[0])
	slices.SortFunc(byStart, func(a, b pebble.SSTableInfo) int { return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey) })
	slices.SortFunc(byEnd, func(a, b pebble.SSTableInfo) int {
		// An exclusive end has the highest trailer, and comes first.
		return cmp.Or(bytes.Compare(a.Largest.UserKey, b.Largest.UserKey), cmp.Compare(b.Largest.Trailer, a.Largest.Trailer))
	})
	ended, deepest := 0, 0
	for i, t := range byStart {
		for ended < i && !byEnd[ended].Largest.IsUpperBoundFor(bytes.Compare, t.Smallest.UserKey) {
			ended++
		}
		deepest = max(deepest, i+1-ended)
	}
	return deepest, nil
}

// level0Backlog is Level0Depth, except that it returns the number of sublevels, an upper bound,
// while that is too low to matter or the SSTables cannot be listed.
func level0Backlog(db *pebble.DB, m *pebble.Metrics) int {
	sublevels := int(m.Levels[0].Sublevels)
	if sublevels > maxCalmSublevels {
		if depth, err := Level0Depth(db); err == nil {
			return depth
		}
	}
	return sublevels
}
