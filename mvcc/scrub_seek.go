package mvcc

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

// minNeighbours in a row suggest that more follow.
const minNeighbours = 2

// rowFinder looks up the rows of a scrub. The keys of a bulk load are neighbours both by key and by
// revision. It steps from one to the next, because a seek searches each level again.
type rowFinder struct {
	it *pebble.Iterator
	// neighbours counts the lookups in a row that were near their predecessor.
	neighbours int
	limit      []byte
}

// find positions the iterator at a row, and reports whether it exists. near is a hint that it closely
// follows the previous one. Only a prefix seek decides that a row is missing or unreadable.
func (f *rowFinder) find(key []byte, near bool) bool {
	f.neighbours++
	if !near {
		f.neighbours = 0
	}
	if f.neighbours >= minNeighbours {
		f.limit = append(append(f.limit[:0], key...), 0)
		// An iterator cannot step on from a prefix seek.
		if f.neighbours > minNeighbours && f.isAt(key, f.it.NextWithLimit(f.limit)) {
			return true
		}
		if f.isAt(key, f.it.SeekGEWithLimit(key, f.limit)) {
			return true
		}
		f.neighbours = 0
	}
	return f.it.SeekPrefixGE(key) && bytes.Equal(f.it.Key(), key)
}

func (f *rowFinder) isAt(key []byte, state pebble.IterValidityState) bool {
	return state == pebble.IterValid && bytes.Equal(f.it.Key(), key)
}

// closelyFollows reports whether key is above previous, and differs only in its last three bytes.
func closelyFollows(key, previous []byte) bool {
	return bytes.HasPrefix(previous, key[:max(len(key)-3, 0)]) && bytes.Compare(key, previous) > 0
}
