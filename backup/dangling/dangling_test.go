package dangling

import (
	"maps"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
)

func TestOnlyALeaseThatAKeyHasOutlivedDangles(t *testing.T) {
	const outlived, listed, grantedLater, replaced, revoked = 1, 2, 3, 4, 5
	f := NewFinder(NewCensus(10, []int64{9, listed, -7}))
	for _, v := range []mvcc.Version{
		{Key: []byte("a"), Place: mvcc.Place{Revision: 10}, Lease: outlived},
		{Key: []byte("b"), Place: mvcc.Place{Revision: 3}, Lease: listed},
		{Key: []byte("c"), Place: mvcc.Place{Revision: 11}, Lease: grantedLater},
		{Key: []byte("d"), Place: mvcc.Place{Revision: 6}},
		{Key: []byte("d"), Place: mvcc.Place{Revision: 5}, Lease: replaced},
		{Key: []byte("e"), Place: mvcc.Place{Revision: 8}, Tombstone: true},
		{Key: []byte("e"), Place: mvcc.Place{Revision: 7}, Lease: revoked},
	} {
		f.Visit(&v)
	}
	if !maps.Equal(f.Found, map[int64]bool{outlived: true}) {
		t.Errorf("found %v", f.Found)
	}
}
