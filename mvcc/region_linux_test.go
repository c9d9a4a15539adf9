package mvcc

import (
	"bytes"
	"fmt"
	"runtime"
	"testing"
)

// Linux shows zeros in place of the pages that it has taken back.
func TestReleasedRecentVersionsHoldNoPages(t *testing.T) {
	c, row := newRecent(4<<20), bytes.Repeat([]byte{1}, 256)
	region := c.shards[0].region
	for round := range int64(2) {
		for i := range int64(20_000) {
			c.put(Place{}, fmt.Append(nil, i), round*20_000+i+1, 0, row)
		}
		if got, _, _ := c.get(nil, []byte("19999"), 40_000); !bytes.Equal(got, row) || !bytes.Contains(region.bytes, row) {
			t.Fatalf("round %d: the region does not hold the last version", round)
		}
		c.release()
		if c.has([]byte("19999"), withValue) || bytes.Count(region.bytes, []byte{0}) != len(region.bytes) {
			t.Fatalf("round %d: the region is not empty", round)
		}
	}
	runtime.KeepAlive(c)
}
