package sequencer

import (
	"cmp"
	"slices"
)

// sortedKeys returns the keys of the entries that match, ascending, so that no output depends on map order.
func sortedKeys[K cmp.Ordered, V any](m map[K]V, match func(V) bool) (keys []K) {
	// In any order: sorted below.
	for k, v := range m {
		if match(v) {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	return keys
}
