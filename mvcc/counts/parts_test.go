package counts

import (
	"fmt"
	"testing"
)

func TestKeyListsAreBounded(t *testing.T) {
	const runs, runKeys = 3000, 4
	x := New(Options{RunKeys: runKeys})
	key := func(i int) []byte { return fmt.Appendf(nil, "k%06d", i) }
	at := Reading{Revision: 1}
	create := func(key []byte) {
		at.Revision++
		if err := x.Apply(nil, at.Revision, []Change{{Key: key, Delta: +1}}); err != nil {
			t.Fatal(err)
		}
	}
	listed := func(i int) bool {
		part, _ := x.NextPart(key(i), nil, at)
		return part.Listed
	}
	for i := range runs * runKeys {
		create(key(i))
		if i%runKeys == 0 {
			x.Remember(Part{Start: key(i), End: key(i + 1), Keys: [][]byte{key(i)}}, at)
		}
	}
	last := (runs - 1) * runKeys
	if listed(0) || !listed(last) || x.mu.lists.bytes > maxListedBytes {
		t.Errorf("oldest listed: %t, newest: %t, %d bytes", listed(0), listed(last), x.mu.lists.bytes)
	}
	for i := range listRoomBytes / keyOverheadBytes {
		create(fmt.Appendf(key(last), "/%d", i))
	}
	if listed(last) {
		t.Error("a list grows without bounds")
	}
	x.Forget(at.Revision)
	if listed(last-runKeys) || x.mu.lists.bytes != 0 {
		t.Errorf("%d bytes are listed after a compaction", x.mu.lists.bytes)
	}
}

// A run may be split between a scan and its call of Remember. The creations in the second half
// would never reach a list of the first.
func TestKeyListStaysWithinItsRun(t *testing.T) {
	x := New(Options{RunKeys: 1})
	if err := x.Apply(nil, 2, []Change{{Key: []byte("a"), Delta: +1}, {Key: []byte("c"), Delta: +1}}); err != nil {
		t.Fatal(err)
	}
	at := Reading{Revision: 2}
	x.Remember(Part{Start: []byte("a"), Keys: [][]byte{[]byte("a"), []byte("c")}}, at)
	if part, _ := x.NextPart([]byte("a"), nil, at); part.Listed || string(part.End) != "c" {
		t.Errorf("got %+v", part)
	}
}
