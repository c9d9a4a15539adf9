package node

import (
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Of a watcher's spans the first ranges that are not here are woken. Damaged ones do not keep
// the others from it.
func TestRangesThatANodeLacks(t *testing.T) {
	var ranges []*rangepb.RangeDescriptor
	for id := uint64(1); id <= 60; id++ {
		ranges = append(ranges, &rangepb.RangeDescriptor{RangeId: id, Epoch: 1, Start: []byte{byte(id)}, End: []byte{byte(id + 1)}})
	}
	ranges[0].Start, ranges[59].End = nil, nil
	dir, err := router.NewDirectory(ranges)
	if err != nil {
		t.Fatal(err)
	}
	have := func(s rangepb.Span) bool { return len(s.Start) > 0 && s.Start[0]%2 == 0 }
	damaged := func(id uint64) bool { return id < 41 }
	spans := []rangepb.Span{{Start: []byte{30}, End: []byte{46}}, {Start: []byte{50}, End: []byte{52}}}
	if got := lacking(dir, spans, have, damaged); !slices.Equal(got, []uint64{41, 43, 45, 51}) {
		t.Errorf("%v", got)
	}
	none := func(uint64) bool { return false }
	if got := lacking(dir, []rangepb.Span{{}}, have, none); len(got) != missedAtOnce || got[0] != 1 || got[15] != 31 {
		t.Errorf("of all: %v", got)
	}
}
