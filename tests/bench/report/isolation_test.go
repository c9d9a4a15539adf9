package main

import "testing"

func TestIsolationShowsErrorsByCause(t *testing.T) {
	bulk := func(transactions float64) []neighbour {
		return []neighbour{{"bulk", transactions, transactions * 4e5, map[string]int{"etcdserver: too many requests": 7, "etcdserver: request timed out": 3, "watch canceled by a compaction": 1, "other": 2}}}
	}
	expect(t, render(t, isolationID,
		measurement{Work: "alone", Target: "hawser", Seconds: 10, P50Millis: 2},
		measurement{Work: "bulk", Target: "etcd", Seconds: 10, P99Millis: 1000, Loads: bulk(100)},
		measurement{Work: "bulk", Target: "hawser", Seconds: 10, P50Millis: 30, P99Millis: 100, LeasesLost: 1, PeakMiB: 300, Loads: bulk(600)},
		measurement{Work: "puts", Target: "hawser", Seconds: 10, ServerMicros: 102}),
		"| 64 bulk writers | Hawser | 30.0 ms | 100.0 ms | 0 | 1 | 24.0 MB/s | 7 | 1 overtaken by a compaction, 3 timed out, 2 unclassified | 300 MiB |",
		"| none | Hawser | 2.0 ms | - | 0 |", "≤ 0.2x | met |", "leases lost | 0 | missed |",
		"The run failed")
}

func TestMemoryAboveTheLimitMissesItsTarget(t *testing.T) {
	out := output{Results: []measurement{{Work: "all", Target: "hawser", Seconds: 600, PeakMiB: 513, Loads: []neighbour{{Name: "storm", Operations: 6000}, {Name: "list"}}}}}
	out.Options.Members, out.Options.MemoryLimitBytes = 3, 512*mebibyte
	r := record{ID: memoryLimitID}
	if err := sectionNamed(r.ID).extract(out, &r); err != nil {
		t.Fatal(err)
	}
	p := &page{results: results{r}}
	expect(t, p.MemoryLimit()+p.Targets(), "513 MiB, with a limit of 512 MiB", "under the limit | missed |",
		"| no call succeeded in 600 s |", "| reconnect storm | 10 watchers/s | 0 | 0 |")
}

func TestALowThroughputIsNotRoundedToZero(t *testing.T) {
	expect(t, neighbour{Name: "bulk2", Operations: 30, Bytes: 12e6}.cells(600), "30 calls in 600 s")
}
