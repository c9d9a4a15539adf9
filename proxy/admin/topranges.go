package admin

import (
	"bytes"
	"slices"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// locateTop names the first range of each prefix and key, and its leader. ranges are all, in key order.
func locateTop(resp *adminpb.TopResponse, ranges []*rangepb.RangeDescriptor, leaders map[uint64]uint64, members *placementpb.NodeList) {
	// search returns how many ranges start before a key, and whether the next starts at it.
	search := func(key []byte) (int, bool) {
		return slices.BinarySearchFunc(ranges, key, func(d *rangepb.RangeDescriptor, key []byte) int { return bytes.Compare(d.Start, key) })
	}
	locate := func(e *adminpb.TopEntry, isPrefix bool) {
		first, isStart := search(e.Key)
		if !isStart {
			first--
		}
		end := first + 1
		if isPrefix {
			end = len(ranges)
			if after := rangepb.PrefixSpan(e.Key).End; len(after) > 0 {
				end, _ = search(after)
			}
		}
		e.RangeId, e.Ranges = ranges[first].RangeId, uint64(end-first)
		e.Leader = members.Get(leaders[e.RangeId]).GetName()
	}
	for _, e := range resp.Prefixes {
		locate(e, true)
	}
	for _, e := range resp.Keys {
		locate(e, e.Truncated)
	}
}
