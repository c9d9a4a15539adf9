package counts

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// BenchmarkHundredMillionKeys measures a start, and a start with the first count at a revision five million
// creations back. The keys came at random places. Only their counts exist.
func BenchmarkHundredMillionKeys(b *testing.B) {
	const runs, runKeys, back = 200_000, 500, 5_000_000
	for _, together := range []int64{100, 1} {
		b.Run(fmt.Sprint("keys per revision=", together), func(b *testing.B) {
			e := openEngine(b, vfs.NewMem())
			defer e.db.Close()
			opts := Options{HistoryBytes: 256 << 20}
			x := New(opts)
			x.SetHost(historyHost{})
			e.commit(b, stageDecoy)
			for i := range int64(runs) {
				r := &run{count: runKeys, weight: runKeys, storage: storage{id: uint64(i + 1)}}
				place := i * 7919 % runs
				if place > 0 {
					r.start = fmt.Appendf(nil, "/registry/things/%016d", place)
				}
				for round := range runKeys / together {
					r.asOf = 2 + round*runs + i
					r.hist.add(r.asOf, together)
				}
				e.commit(b, r.stageStart)
				e.commit(b, func(batch *pebble.Batch) error { return x.stageCountLocked(batch, &page{}, r) })
			}
			b.Run("start", func(b *testing.B) {
				for b.Loop() {
					x, _ = e.load(b, 0, opts, failing{})
				}
				with := heapBytes()
				runtime.KeepAlive(x)
				x = nil
				b.ReportMetric(float64(with-heapBytes())/(1<<20), "MiB")
			})
			b.Run("start and count", func(b *testing.B) {
				const want = runs*runKeys - back
				for b.Loop() {
					x, _ := e.load(b, 0, opts, failing{})
					if got := mustCount(b, x, nil, nil, 1+want/together, failing{}); got != want {
						b.Fatalf("%d keys, want %d", got, want)
					}
				}
			})
		})
	}
}

func heapBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
