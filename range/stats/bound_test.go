package stats

import (
	"fmt"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestUpperBoundReadsNothing(t *testing.T) {
	f := newFixture(t, 64<<10)
	for i := range 3000 {
		f.put(fmt.Sprintf("/%d/%04d", i%3, i), 1000)
	}
	span := rangepb.Span{Start: []byte("/1/"), End: []byte("/10")}
	if bytes, keys, ok := f.m.UpperBound(span); ok {
		t.Errorf("a bound of %d bytes and %d keys before the first scan", bytes, keys)
	}
	f.pass(time.Second)
	f.put("/1/new", 100_000)
	f.scanned = 0
	bytes, keys, ok := f.m.UpperBound(span)
	if f.scanned > 0 {
		t.Errorf("scanned %d keys", f.scanned)
	}
	if want := f.exact(span); !ok || bytes < want || bytes > want*5/4 || keys < 1001 || keys > 1250 {
		t.Errorf("a bound of %d bytes and %d keys (%t), for %d and 1001", bytes, keys, ok, want)
	}
	f.m.sizes.mu.buckets[find(f.m.sizes.mu.buckets, span.Start)].guessed = 1
	if bytes, _, ok := f.m.UpperBound(span); ok {
		t.Errorf("a bound of %d bytes from a guess", bytes)
	}
}
