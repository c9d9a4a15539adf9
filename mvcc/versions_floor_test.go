package mvcc

import (
	"slices"
	"testing"
)

// A tenant that is created or imported just after a backup has chosen its revision has such a floor.
func TestPinIgnoresAFloorAboveItsRevision(t *testing.T) {
	h, _ := coldHistory(t)
	for version := range int64(3) {
		h.rev++
		h.apply(h.rev, []Effect{{Key: []byte("pinned"), Version: version + 1}})
	}
	at := h.rev - 1
	pinned, err := h.s.PinVersions([]Access{{Start: []byte("pinned"), End: []byte("pinned\x00")}}, at, h.rev)
	must(t, err)
	var revisions []int64
	must(t, pinned.Each(func(key, row []byte) error {
		var v Version
		err := v.DecodeRow(key, row)
		revisions = append(revisions, v.Revision)
		return err
	}))
	must(t, pinned.Close())
	if !slices.Equal(revisions, []int64{at}) {
		t.Errorf("a pin at revision %d has the revisions %d", at, revisions)
	}
}
