package main

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// result is one scenario on one target.
type result struct {
	Work    string  `json:"work"`
	Target  string  `json:"target"`
	Seconds float64 `json:"seconds"`
	// Failure is the error that ended the run, if any.
	Failure string `json:"failure,omitempty"`

	// These are of the quiet client. Errors are its failed attempts.
	P50Millis     float64        `json:"p50Millis"`
	P99Millis     float64        `json:"p99Millis"`
	MaxMillis     float64        `json:"maxMillis"`
	Errors        int            `json:"errors"`
	QuietFailures map[string]int `json:"quietFailures,omitempty"`
	LeasesLost    int            `json:"leasesLost"`

	// These are of the first load. ServerMicros is the CPU time of all members per operation.
	Operations      int     `json:"operations"`
	Bytes           int     `json:"bytes"`
	Rejections      int     `json:"rejections"`
	NeighbourErrors int     `json:"neighbourErrors"`
	ServerMicros    float64 `json:"serverMicros"`

	Loads []loadResult `json:"loads,omitempty"`
	// PeakMiB is the largest VmHWM of a member, and SampledMiB the largest sample of VmRSS.
	PeakMiB    float64 `json:"peakMiB"`
	SampledMiB float64 `json:"sampledMiB"`
	// GeneratorCores is the CPU use of the neighbours' process.
	GeneratorCores float64 `json:"generatorCores"`

	serverCPU time.Duration
}

type loadResult struct {
	Name string `json:"name"`
	counts
}

func mebibytes(n int64) float64 { return float64(n) / (1 << 20) }

// add extends a result by a period.
func (r *result) add(loads []loadResult, length time.Duration, before, after harness.Usages) {
	r.Seconds += length.Seconds()
	r.serverCPU += after.Sum().CPU - before.Sum().CPU
	for _, u := range after {
		r.PeakMiB = max(r.PeakMiB, mebibytes(u.PeakBytes))
	}
	for i, l := range loads {
		if i == len(r.Loads) {
			r.Loads = append(r.Loads, loadResult{Name: l.Name})
		}
		r.Loads[i].add(l.counts)
	}
	if len(r.Loads) > 0 {
		first := r.Loads[0]
		r.Operations, r.Bytes = first.Operations, first.Bytes
		r.Rejections, r.NeighbourErrors = first.failed()
	}
	if r.Operations > 0 {
		r.ServerMicros = float64(r.serverCPU.Microseconds()) / float64(r.Operations)
	}
}

func (r *result) setQuiet(p quietPeriod) {
	l := harness.Sorted(p.Latencies)
	rejections, others := p.Counts.failed()
	r.P50Millis, r.P99Millis, r.MaxMillis = l.Millis(0.5), l.Millis(0.99), l.Millis(1)
	r.Errors, r.QuietFailures, r.LeasesLost = rejections+others, p.Counts.Failures, p.LeasesLost
}

func (r *result) rate() float64 { return float64(r.Operations) / r.Seconds }

// printInterval prints a row of the table over time, after the header if it is the first.
func printInterval(first bool, until, length time.Duration, resident []int64, peakMiB float64, quiet quietPeriod, loads []loadResult) {
	if first {
		fmt.Printf("%7s %17s %6s %9s %9s %6s %4s", "until", "VmRSS MiB", "VmHWM", "p50 ms", "p99 ms", "errors", "lost")
		for _, l := range loads {
			fmt.Printf(" %18s", l.Name+"/s (failed)")
		}
		fmt.Println()
	}
	var r result
	r.setQuiet(quiet)
	fmt.Printf("%7v", until)
	for _, n := range resident {
		fmt.Printf(" %5.0f", mebibytes(n))
	}
	fmt.Printf(" %6.0f %9.1f %9.1f %6d %4d", peakMiB, r.P50Millis, r.P99Millis, r.Errors, r.LeasesLost)
	for _, l := range loads {
		rejections, others := l.failed()
		fmt.Printf(" %18s", fmt.Sprintf("%.1f (%d)", float64(l.Operations)/length.Seconds(), rejections+others))
	}
	fmt.Println()
}

func printResults(o *options, results []*result) {
	results = slices.DeleteFunc(slices.Clone(results), func(r *result) bool { return r.Seconds == 0 })
	t := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "\nscenario\ttarget\tp50 ms\tp99 ms\tmax ms\terrors\tleases lost\tpeak MiB\tserver cores\tgenerator cores")
	for _, r := range results {
		if !o.inTurns(r.Work) {
			fmt.Fprintf(t, "%s\t%s\t%.1f\t%.1f\t%.1f\t%d\t%d\t%.0f\t%.2f\t%.2f\n", r.Work, r.Target, r.P50Millis, r.P99Millis, r.MaxMillis,
				r.Errors, r.LeasesLost, r.PeakMiB, r.serverCPU.Seconds()/r.Seconds, r.GeneratorCores)
		}
	}
	fmt.Fprintln(t, "\nscenario\ttarget\tneighbour\toperations/s\tMB/s\trejections\tother errors")
	for _, r := range results {
		for _, l := range r.Loads {
			rejections, others := l.failed()
			fmt.Fprintf(t, "%s\t%s\t%s\t%.1f\t%.1f\t%d\t%d\n", r.Work, r.Target, l.Name, float64(l.Operations)/r.Seconds, float64(l.Bytes)/1e6/r.Seconds, rejections, others)
		}
	}
	_ = t.Flush() // nothing can be done about it
	fmt.Println()
	for _, r := range results {
		for _, l := range append([]loadResult{{"quiet client", counts{Failures: r.QuietFailures}}}, r.Loads...) {
			for _, message := range slices.Sorted(maps.Keys(l.Failures)) {
				fmt.Printf("%s, %s, %s: %d times %q\n", r.Work, r.Target, l.Name, l.Failures[message], message)
			}
		}
	}
	for _, r := range results {
		if o.inTurns(r.Work) {
			fmt.Printf("%s, %s: %.1f us of server CPU per operation\n", r.Work, r.Target, r.ServerMicros)
		}
		if o.MemoryLimitBytes > 0 {
			fmt.Printf("peak memory of a node: %.0f MiB (VmHWM), %.0f MiB (samples); limit %.0f MiB\n", r.PeakMiB, r.SampledMiB, mebibytes(int64(o.MemoryLimitBytes)))
		}
	}
	printRatios(results)
}

// printRatios prints those of Hawser's ratios for which the run has both figures.
func printRatios(results []*result) {
	for _, r := range results {
		if r.Target != "hawser" && r.Target != "proxy" {
			continue
		}
		ratio := func(label, work, target string, value func(*result) float64) {
			for _, base := range results {
				if base != r && base.Work == work && base.Target == target && value(base) > 0 {
					fmt.Printf("%s, %s: %.3fx %s\n", r.Work, r.Target, value(r)/value(base), label)
				}
			}
		}
		if r.Work == smallPuts {
			ratio("the baseline's CPU per put (target 1.03x)", r.Work, "baseline", func(r *result) float64 { return r.ServerMicros })
		} else if r.Work != "alone" {
			ratio("the p50 alone (target 10x)", "alone", r.Target, func(r *result) float64 { return r.P50Millis })
			ratio("etcd's p99 (target 0.2x)", r.Work, "etcd", func(r *result) float64 { return r.P99Millis })
		}
		ratio("the baseline's throughput (target for bulk writers 0.7x)", r.Work, "baseline", (*result).rate)
		ratio("etcd's throughput", r.Work, "etcd", (*result).rate)
		ratio("etcd's CPU per operation", r.Work, "etcd", func(r *result) float64 { return r.ServerMicros })
	}
}
