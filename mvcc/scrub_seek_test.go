package mvcc

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

func TestRowFinderIsRightWhateverItsHints(t *testing.T) {
	db := newStore(t).db
	key := func(i int) []byte { return appendEventKey(nil, 5, uint32(i), fmt.Append(nil, i)) }
	exists := func(i int) bool { return i%11 != 0 }
	for i := range 500 {
		err := db.Set(key(i), nil, pebble.NoSync)
		if err == nil && i%200 == 0 {
			err = db.Flush()
		}
		if err == nil && !exists(i) {
			err = db.Delete(key(i), pebble.NoSync)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	it, err := db.NewIter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer it.Close()
	f, rng, i := rowFinder{it: it}, rand.New(rand.NewPCG(1, 1)), 0
	for i := range 500 {
		if exists(i) && !f.find(key(i), true) {
			t.Fatalf("row %d is not found", i)
		}
	}
	if seeks := it.Stats().ForwardSeekCount[pebble.InterfaceCall]; seeks > minNeighbours {
		t.Errorf("%d seeks for consecutive rows", seeks)
	}
	for range 5000 {
		i = (i + 499 + rng.IntN(5)) % 500
		if found := f.find(key(i), rng.IntN(8) > 0); found != exists(i) {
			t.Fatalf("row %d: found %t", i, found)
		}
	}
}
