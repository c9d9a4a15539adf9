//go:build unix

package counts

import (
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// BenchmarkHundredMillionKeys measures the CPU time of a start, and of the first count at a revision five million
// creations back. The keys came at random places. Only their counts exist.
func BenchmarkHundredMillionKeys(b *testing.B) {
	const runs, runKeys, back = 200_000, 500, 5_000_000
	for _, together := range []int64{100, 1} {
		b.Run(fmt.Sprint("keys per revision=", together), func(b *testing.B) {
			db, err := pebble.Open("db", &pebble.Options{FS: vfs.NewMem(), FormatMajorVersion: pebble.FormatNewest, Logger: quiet{}, MemTableSize: 1 << 30, DisableWAL: true, DisableAutomaticCompactions: true})
			if err != nil {
				b.Fatal(err)
			}
			e := &engine{db: db}
			defer e.db.Close()
			opts := Options{MemoryBytes: 256 << 20}
			x := New(opts)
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
				e.commit(b, func(batch *pebble.Batch) error {
					return errors.Join(r.stageStart(batch), x.stageCountLocked(batch, &page{}, r))
				})
			}
			if err := db.Flush(); err != nil {
				b.Fatal(err)
			}
			for b.Loop() {
				heap := heapBytes()
				began := cpuMillis()
				x, _ := e.load(b, 0, opts, failing{})
				b.ReportMetric(cpuMillis()-began, "start-ms")
				b.ReportMetric(float64(heapBytes()-heap)/(1<<20), "MiB")
				for _, unit := range []string{"first-count-ms", "second-count-ms"} {
					const want = runs*runKeys - back
					began = cpuMillis()
					if got := mustCount(b, x, nil, nil, 1+want/together, failing{}); got != want {
						b.Fatalf("%d keys, want %d", got, want)
					}
					b.ReportMetric(cpuMillis()-began, unit)
				}
			}
		})
	}
}

func cpuMillis() float64 {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only on bad arguments
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e6
}
