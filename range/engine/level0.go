package engine

import (
	"cmp"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc"
)

// Level0Depth returns the largest number of SSTables in level 0 whose spans contain the same key.
// Pebble starts LSM compactions by this number. It can be far below the number of sublevels,
// because a table that overlaps only its predecessor still adds a sublevel.
func Level0Depth(db *pebble.DB) (int, error) {
	levels, err := db.SSTables()
	if err != nil {
		return 0, err
	}
	// The order of bounds at the same key.
	const (
		exclusiveEnd = iota
		start
		inclusiveEnd
	)
	type bound struct {
		key  []byte
		kind int
	}
	bounds := make([]bound, 0, 2*len(levels[0]))
	for _, t := range levels[0] {
		end := bound{t.Largest.UserKey, inclusiveEnd}
		if t.Largest.IsExclusiveSentinel() {
			end.kind = exclusiveEnd
		}
		bounds = append(bounds, bound{t.Smallest.UserKey, start}, end)
	}
	slices.SortFunc(bounds, func(a, b bound) int { return cmp.Or(mvcc.Comparer.Compare(a.key, b.key), a.kind-b.kind) })
	depth, deepest := 0, 0
	for _, b := range bounds {
		if b.kind == start {
			depth++
		} else {
			depth--
		}
		deepest = max(deepest, depth)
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
