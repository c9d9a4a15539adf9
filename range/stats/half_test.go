package stats

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A range is halved by size, whatever the sizes are like. Once it is measured, what is read does not grow with it.
func TestHalfOfALargeRange(t *testing.T) {
	const keys = 2000
	plain := func(i int) string { return fmt.Sprintf("/registry/pods/%06d", i) }
	for name, c := range map[string]struct {
		key  func(int) string
		size func(int) int
		// tolerance is how far from the middle the boundary may be, in percent of the range.
		tolerance float64
	}{
		"even":                   {plain, func(int) int { return 100 }, 1},
		"large values first":     {plain, func(i int) int { return 10 + max(0, 800-2*i) }, 1},
		"large values last":      {plain, func(i int) int { return 10 + max(0, i-1500) }, 1},
		"large values at random": {plain, func(i int) int { return 10 + i*i%7*i%5*100 }, 1},
		"one is huge":            {plain, func(i int) int { return 100 + 400_000*min(i/1300, 1300/max(i, 1)) }, 40},
		"long common prefix":     {func(i int) string { return string(bytes.Repeat([]byte("p"), 300)) + plain(i) }, func(int) int { return 100 }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, 8<<10)
			for i := range keys {
				f.put(c.key(i), c.size(i))
			}
			// The second span cuts through buckets, as a range does just after its split.
			spans := []rangepb.Span{{}, {Start: []byte(c.key(111)), End: []byte(c.key(1777))}}
			for _, measured := range []bool{false, true} {
				for _, span := range spans {
					f.scanned = 0
					half, err := f.m.HalfKey(span)
					if err != nil || half == nil || len(half) > len(c.key(0)) {
						t.Fatalf("%q, %v", half, err)
					}
					if measured && f.scanned > keys/4 {
						t.Errorf("%d keys were read", f.scanned)
					}
					if part := 100 * float64(f.exact(rangepb.Span{Start: span.Start, End: half})) / float64(f.exact(span)); part < 50-c.tolerance || part > 50+c.tolerance {
						t.Errorf("measured %t: %.1f %% of %v are before %q", measured, part, span, half)
					}
				}
				f.pass(time.Minute)
			}
		})
	}
}
