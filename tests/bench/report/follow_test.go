package main

import "testing"

func TestAFollowerIsComparedWithBothPutsAndWithTheSmallStore(t *testing.T) {
	expect(t, render(t, followID,
		measurement{Work: "put", Target: "etcd", Operations: 10_000, Seconds: 1, ServerMicros: 200},
		measurement{Work: "put", Target: "hawser", Operations: 20_000, Seconds: 1, ServerMicros: 50},
		measurement{Work: "full", Target: "follower", Operations: 7000, Seconds: 1, ServerMicros: 100, P50Millis: 90, P99Millis: 200, MaxMillis: 300, Rejected: 2500},
		measurement{Work: "half", Target: "follower", Operations: 4000, Seconds: 1, ServerMicros: 100, MaxMillis: 1200},
		measurement{Work: "load-small", Target: "follower", Operations: 1000, Seconds: 2, PeakMiB: 100},
		measurement{Work: "load-large", Target: "follower", Operations: 4000, Seconds: 8, PeakMiB: 150},
		measurement{Work: "delete-small", Target: "follower", Operations: 1000, Seconds: 1, PeakMiB: 110}),
		"| 7,000 | 100 µs | 0.50x | **2.00x** | 90 ms | 200 ms | 300 ms |",
		"1,200 ms |", "etcd rejected 2,500 puts", "did not sustain half of its highest rate",
		"| 100 MiB (1,000 keys in 2 s) | 150 MiB (4,000 keys in 8 s) | **1.50x** |",
		"| 110 MiB (1,000 keys in 1 s) | not measured | not measured |", "The run failed")
}
