package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
)

// result describes one cluster under one load.
type result struct {
	Cluster, Work string
	// Clients is their number for each member.
	Clients int
	// These cover the last window. CPUPercents says how much of its share each server has used, in ascending order.
	Rate, EventRate, P99Millis float64
	// EventShare is the events that the watchers got, as a part of those that the requests made for them.
	EventShare  float64
	PerRequest  counts
	CPUPercents []int
	// These cover the whole run. Rates has an element for each interval.
	Rates    []float64
	Failures map[string]int
	// EndedStreams counts the watchers that failed. RunEventShare is EventShare since the start.
	EndedStreams  int64
	RunEventShare float64
}

// worstDip returns the lowest ratio of an interval's rate to that of the one before or of the first one, or 1 if the rate never fell.
func (r result) worstDip() float64 {
	worst := 1.0
	for i := 1; i < len(r.Rates); i++ {
		if before := max(r.Rates[0], r.Rates[i-1]); r.Rates[i] < before {
			worst = min(worst, r.Rates[i]/before)
		}
	}
	return worst
}

// printResults prints clusters that ran at the same time, with their rates relative to the first.
func printResults(w io.Writer, results []result) {
	fmt.Fprintf(w, "\n%s, %d clients a member. The counts are per request.\n\n", results[0].Work, results[0].Clients)
	fmt.Fprintln(w, "| Cluster | Rate | Ratio | Worst dip | p99, ms | Messages | System calls | Syncs | Allocations | CPU, µs | Share used, % |")
	fmt.Fprintln(w, "|---|---|---|---|---|---|---|---|---|---|---|")
	for _, r := range results {
		c := r.PerRequest
		fmt.Fprintf(w, "| %s | %.0f | %.2fx | %.2f | %.0f | %.2f | %.2f | %.3f | %.0f | %.0f | %d |\n", r.Cluster, r.Rate, r.Rate/results[0].Rate,
			r.worstDip(), r.P99Millis, c.Messages, c.SystemCalls, c.Syncs, c.Allocations, c.CPUMicros, r.CPUPercents)
	}
	fmt.Fprintln(w)
	for _, r := range results {
		if r.RunEventShare > 0 || r.EndedStreams > 0 {
			fmt.Fprintf(w, "%s: %.0f events a second; watchers got %.1f%% of the events in the window and %.1f%% in the whole run; %d streams ended\n",
				r.Cluster, r.EventRate, 100*r.EventShare, 100*r.RunEventShare, r.EndedStreams)
		}
		for _, text := range slices.Sorted(maps.Keys(r.Failures)) {
			fmt.Fprintf(w, "%s: %d failed with %q\n", r.Cluster, r.Failures[text], text)
		}
	}
}
