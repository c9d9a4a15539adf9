package capacity

import (
	"math"
	"testing"
)

func TestPartsFitTheLimit(t *testing.T) {
	for limit := int64(MinMemoryLimit); limit < 1<<40; limit += limit / 7 {
		for _, engine := range []int64{0, min(limit/4, 256*mib)} {
			b := DivideMemory(limit, engine)
			parts := b.Versions + b.Requests + b.Responses/8*9 + b.WatchBuffer + b.WatchQueues + b.Feeds + b.RaftLog + b.PeerQueue + b.Counts
			if parts > b.Heap || b.Heap+engine+programBytes > limit {
				t.Errorf("with an engine of %d: %+v", engine, b)
			}
		}
	}
}

func TestALargeOrUnknownLimitKeepsTheLargestResponses(t *testing.T) {
	for _, limit := range []int64{8 << 30, math.MaxInt64} {
		if b := DivideMemory(limit, 256*mib); b.Responses != maxResponses || b.Heap < limit/2 {
			t.Errorf("%+v", b)
		}
	}
}
