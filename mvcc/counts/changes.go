package counts

import (
	"bytes"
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
	out := make([]keyChange, 0, DefaultRunKeys)
	var copies keyCopies
	err := scan.History(start, end, after, func(key []byte, rev int64, delta int) error {
		c := keyChange{rev: rev, delta: int64(delta)}
		if n := len(out); n > 0 && bytes.Equal(out[n-1].key, key) {
			c.key = out[n-1].key
		} else {
			c.key = copies.add(key)
		}
		out = append(out, c)
		return nil
	})
	return out, err
}

// keyCopies copies keys into few large slices: a split looks at a thousand keys
// and keeps two.
type keyCopies struct{ room []byte }

const keyCopiesBytes = 16 << 10

func (k *keyCopies) add(key []byte) []byte {
	if cap(k.room)-len(k.room) < len(key) {
		k.room = make([]byte, 0, max(keyCopiesBytes, len(key)))
	}
	from := len(k.room)
	k.room = append(k.room, key...)
	return k.room[from:len(k.room):len(k.room)]
}

// cutChanges cuts changes in key order at key.
func cutChanges(changes []keyChange, key []byte) (below, rest []keyChange) {
	i := sort.Search(len(changes), func(i int) bool { return bytes.Compare(changes[i].key, key) >= 0 })
	return changes[:i:i], changes[i:]
}
