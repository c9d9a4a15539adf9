package router

import (
	"fmt"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestEffectOutsideTheLatchedRangesPanics(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Fatal("no panic")
		}
	}()
	commitOf(&placementpb.TxnID{Number: 1}, []participant{{Range: &rangepb.RangeDescriptor{RangeId: 1, Start: []byte("a"), End: []byte("c")}}}, [][]mvcc.Effect{{{Key: []byte("z"), Version: 1}}})
}

// TestEffectsFindTheirParticipant holds the search for a participant against a scan, for
// ranges with gaps between them, to the end of the keyspace.
func TestEffectsFindTheirParticipant(t *testing.T) {
	key := func(i int) []byte { return fmt.Appendf(nil, "%03d", i) }
	var parts []participant
	for i := 10; i < 990; i += 10 {
		if i%30 != 0 {
			parts = append(parts, participant{Range: &rangepb.RangeDescriptor{RangeId: uint64(i), Start: key(i), End: key(i + 10)}})
		}
	}
	parts = append(parts, participant{Range: &rangepb.RangeDescriptor{RangeId: 990, Start: key(990)}})
	find := func(k []byte) (i int) {
		defer func() {
			if recover() != nil {
				i = -1 // outside of all
			}
		}()
		return partOf(parts, k)
	}
	for i := range 1000 {
		for _, k := range [][]byte{key(i), append(key(i), 0)} {
			want := slices.IndexFunc(parts, func(p participant) bool { return p.Range.Span().Contains(k) })
			if got := find(k); got != want {
				t.Errorf("key %q is in participant %d, want %d", k, got, want)
			}
		}
	}
}
