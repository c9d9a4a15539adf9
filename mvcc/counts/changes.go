package counts

import (
	"bytes"
	"slices"
	"sort"
)

// keyChange is a creation or a deletion of a key at a revision.
type keyChange struct {
	key   []byte
	rev   int64
	delta int64
}

// scanChanges collects what the keys of a span say of their history.
func scanChanges(scan Scanner, start, end []byte, after int64) ([]keyChange, error) {
	l := changeList{changes: make([]keyChange, 0, DefaultRunKeys)}
	err := scan.History(start, end, after, l.add)
	return l.changes, err
}

// changeList collects changes in key order. It copies their keys into few large slices: a split looks at a
// thousand keys and keeps two.
type changeList struct {
	changes []keyChange
	room    []byte
}

const keyCopiesBytes = 16 << 10

// endsWith reports whether the last change is of a key.
func (l *changeList) endsWith(key []byte) bool {
	return len(l.changes) > 0 && bytes.Equal(l.changes[len(l.changes)-1].key, key)
}

// add is the visitor of Scanner.History. It never fails.
func (l *changeList) add(key []byte, rev int64, delta int) error {
	if !l.endsWith(key) {
		if cap(l.room)-len(l.room) < len(key) {
			l.room = make([]byte, 0, max(keyCopiesBytes, len(key)))
		}
		l.room = append(l.room, key...)
	}
	l.changes = append(l.changes, keyChange{slices.Clip(l.room[len(l.room)-len(key):]), rev, int64(delta)})
	return nil
}

// cutChanges cuts changes in key order at key.
func cutChanges(changes []keyChange, key []byte) (below, rest []keyChange) {
	i := sort.Search(len(changes), func(i int) bool { return bytes.Compare(changes[i].key, key) >= 0 })
	return changes[:i:i], changes[i:]
}
