package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// result is what one target has shown in one round.
type result struct {
	Target string `json:"target"`
	Round  int    `json:"round"`
	Update period `json:"update"`
	Rest   period `json:"rest"`
}

// figures are the rows of the report. kube-apiserver does the same work for a write on any store, so
// its CPU time is a yardstick that drifts with the machine.
var figures = []struct {
	label, format string
	of            func(result) float64
}{
	{"update: time", "%.1f s", func(r result) float64 { return r.Update.Seconds }},
	{"  CPU per write, relative to kube-apiserver's", "%.2f", func(r result) float64 { return r.Update.StoreCPUSeconds / r.Update.APIServerCPUSeconds }},
	{"  CPU per write", "%.0f us", func(r result) float64 { return r.Update.StoreCPUSeconds * 1e6 / r.Update.Writes }},
	{"  bytes written per write", "%.0f", func(r result) float64 { return float64(r.Update.WrittenBytes) / r.Update.Writes }},
	{"  writes", "%.0f", func(r result) float64 { return r.Update.Writes }},
	{"  gets per write", "%.2f", func(r result) float64 { return r.Update.Gets / r.Update.Writes }},
	{"at rest: CPU", "%.1f%% of a core", func(r result) float64 { return 100 * r.Rest.StoreCPUSeconds / r.Rest.Seconds }},
	{"  writes", "%.1f/s", func(r result) float64 { return r.Rest.Writes / r.Rest.Seconds }},
	{"  gets and lists", "%.1f/s", func(r result) float64 { return (r.Rest.Gets + r.Rest.Lists) / r.Rest.Seconds }},
	{"  memory without mapped files", "%.0f MiB", func(r result) float64 { return float64(r.Rest.AnonymousBytes) / (1 << 20) }},
}

// report prints the medians over the rounds. A ratio to the first target is taken within each round,
// and printed as the median, the lowest and the highest.
func report(out io.Writer, targets []target, results []result) error {
	rounds := map[string][]result{}
	for _, r := range results {
		rounds[r.Target] = append(rounds[r.Target], r)
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, t := range targets {
		fmt.Fprintf(table, "\t%s", t.name)
	}
	fmt.Fprintln(table)
	for _, f := range figures {
		fmt.Fprint(table, f.label)
		for i, t := range targets {
			fmt.Fprintf(table, "\t"+f.format, harness.Median(rounds[t.name], f.of))
			var ratios []float64
			for round, r := range rounds[t.name] {
				if base := f.of(rounds[targets[0].name][round]); i > 0 && base > 0 {
					ratios = append(ratios, f.of(r)/base)
				}
			}
			if ratios != nil {
				median := harness.Median(ratios, func(ratio float64) float64 { return ratio })
				fmt.Fprintf(table, ", %.2fx (%.2f-%.2f)", median, slices.Min(ratios), slices.Max(ratios))
			}
		}
		fmt.Fprintln(table)
	}
	return table.Flush()
}
