package admin

import (
	"fmt"
	"slices"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestTopNamesRangesAndLeaders(t *testing.T) {
	var ranges []*rangepb.RangeDescriptor
	for i, start := range []string{"", "/a/", "/a/m", "/a0", "\xff1"} {
		ranges = append(ranges, &rangepb.RangeDescriptor{RangeId: uint64(i + 1), Start: []byte(start)})
	}
	resp := &adminpb.TopResponse{
		Prefixes: []*adminpb.TopEntry{{Key: []byte("/a/")}, {Key: []byte("/")}, {Key: []byte("\xff")}, {}},
		Keys:     []*adminpb.TopEntry{{Key: []byte("/a/")}, {Key: []byte("/a/"), Truncated: true}, {Key: []byte("/a/z")}},
	}
	locateTop(resp, ranges, map[uint64]uint64{2: 7}, &placementpb.NodeList{Nodes: []*placementpb.Node{{NodeId: 7, Name: "n7"}}})
	var got []string
	for _, e := range slices.Concat(resp.Prefixes, resp.Keys) {
		got = append(got, fmt.Sprintf("%d*%d%s", e.RangeId, e.Ranges, e.Leader))
	}
	if want := []string{"2*2n7", "1*4", "4*2", "1*5", "2*1n7", "2*2n7", "3*1"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
