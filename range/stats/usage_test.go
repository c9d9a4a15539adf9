package stats

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

func TestBytesOfAPrefix(t *testing.T) {
	f := newFixture(t, 64<<10)
	for i := range 1000 {
		f.put(fmt.Sprintf("/many/%d/%d", i%10, i), 1000)
	}
	f.put("/one/large", 30_000)
	f.put("/one/small", 1)
	check := func(prefix string, keys, budget int64, tolerance float64) {
		t.Helper()
		span := rangepb.Span{Start: []byte(prefix), End: adminpb.EntryEnd([]byte(prefix), false)}
		got, err := (&measurement{sizes: f.m.sizes, budget: budget}).bytes(span, keys)
		must(t, err)
		if want := float64(f.exact(span)); math.Abs(float64(got)-want) > tolerance*want {
			t.Errorf("%s has %.0f bytes, not %d", prefix, want, got)
		}
	}
	check("/one/s", 1, edgeBudget, 0) // before the first scan
	f.pass(time.Second)
	check("/one/s", 1, edgeBudget, 0)
	check("/one/", 2, edgeBudget, 0)
	f.scanned = 0
	check("/many/3/", 100, 0, 0.05)
	check("", 1002, edgeBudget, 0)
	if f.scanned > 0 {
		t.Errorf("scanned %d keys", f.scanned)
	}
}

func TestALargeKeyIsFoundBehindMoreThanTheBudget(t *testing.T) {
	f := newFixture(t, 64<<10)
	for i := range 1000 {
		f.put(fmt.Sprintf("/flat/%04d", i), 1000)
	}
	f.put("/flat/0990-large", 200_000)
	f.pass(time.Second)
	e, weights := &adminpb.MeasureEntry{Prefix: []byte("/flat/")}, map[string]int64{}
	must(t, (&measurement{sizes: f.m.sizes, budget: 300_000}).weighChildren(e, rangepb.PrefixSpan(e.Prefix), weights))
	if weights["/flat/0990-large"] < 200_000 || len(weights) > 300 {
		t.Errorf("it weighs %d among %d", weights["/flat/0990-large"], len(weights))
	}
}

// largeMonitor knows 10,000 ranges and about 100 GiB.
func largeMonitor(b *testing.B) (f *fixture, keys [][]byte) {
	f = newFixture(b, 0)
	f.ranges = nil
	var start []byte
	for i := range 50_000 {
		key := fmt.Appendf(nil, "/registry/pods/namespace-%05d/", i)
		keys = append(keys, key)
		f.m.sizes.mu.buckets = append(f.m.sizes.mu.buckets, &bucket{start: key, segment: f.m.sizes.mu.segments[0], contents: contents{bytes: 2 << 20, scannedCost: math.MaxInt32 << 20, state: measured}})
		if i%5 == 4 {
			f.ranges, start = append(f.ranges, &rangepb.RangeDescriptor{RangeId: uint64(i), Epoch: 1, Start: start, End: key}), key
		}
	}
	f.pass(10 * time.Second)
	return f, keys
}

// BenchmarkTick is the work of one second on a large idle node, and the monitor's memory there.
func BenchmarkTick(b *testing.B) {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	f, _ := largeMonitor(b)
	runtime.GC()
	runtime.ReadMemStats(&after)
	for b.Loop() {
		f.pass(time.Second)
	}
	b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/(1<<20), "MiB")
}

// BenchmarkApplied is what a put costs the worker on a large node.
func BenchmarkApplied(b *testing.B) {
	f, keys := largeMonitor(b)
	events := []mvcc.Event{{Kv: &mvccpb.KeyValue{Version: 1}, Revision: 2}}
	for b.Loop() {
		i := rand.IntN(len(keys))
		events[0].Kv.Key = keys[i]
		f.m.Applied(uint64(i/5*5+4), events)
	}
}

// BenchmarkScan is what the background scan costs for each version of 256 bytes.
func BenchmarkScan(b *testing.B) {
	const n = 200_000
	f := newFixture(b, 0)
	for i := range n {
		f.put(fmt.Sprintf("/registry/pods/%07d", i), 256)
	}
	must(b, f.db.Flush())
	for b.Loop() {
		f.restart(0)
		f.pass(2 * time.Second)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n), "ns/version")
}
