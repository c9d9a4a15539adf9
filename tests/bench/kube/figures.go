package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// period is a time at the fixed rate, and its cost.
type period struct {
	step
	cost
}

// result is what one target has shown in one round.
type result struct {
	// Operations and Seconds give the highest rate, and
	// ServerMicros is the CPU time per write at the fixed rate.
	Work         string  `json:"work"`
	Target       string  `json:"target"`
	Round        int     `json:"round"`
	Operations   int     `json:"operations"`
	Seconds      float64 `json:"seconds"`
	ServerMicros float64 `json:"serverMicros"`

	Members       int     `json:"members"`
	StoredBytes   int64   `json:"storedBytes"`
	FillSeconds   float64 `json:"fillSeconds"`
	Errors        int64   `json:"errors"`
	EventsChecked int64   `json:"eventsChecked"`
	// Failure is the error that ended the run, if any.
	Failure string `json:"failure,omitempty"`

	Fixed       *period `json:"fixed,omitempty"`
	Steps       []step  `json:"steps,omitempty"`
	HighestRate int     `json:"highestRate,omitempty"`

	Scrub scrubCost `json:"scrub,omitzero"`

	Soak           []period `json:"soak,omitempty"`
	StopSeconds    float64  `json:"stopSeconds,omitempty"`
	RestartSeconds float64  `json:"restartSeconds,omitempty"`
}

func writeJSON(o *options, results []*result) error {
	return harness.WriteJSON(o.json, map[string]any{"options": o, "results": results})
}

// report prints the medians over the rounds, with ratios to the first target.
func report(out io.Writer, o *options, results []*result) {
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row := func(label, format string, figure func(*result) float64) {
		fmt.Fprint(t, label)
		var first float64
		for i, target := range o.targets {
			v := harness.Median(slices.DeleteFunc(slices.Clone(results), func(r *result) bool { return r.Target != target.name }), figure)
			fmt.Fprintf(t, "\t"+format, v)
			if i == 0 {
				first = v
			} else if first != 0 {
				fmt.Fprintf(t, " (%.2fx)", v/first)
			}
		}
		fmt.Fprintln(t)
	}
	for _, target := range o.targets {
		fmt.Fprintf(t, "\t%s", target.name)
	}
	fmt.Fprintln(t)
	if o.Soak == 0 {
		if o.Search {
			row(fmt.Sprintf("highest rate with p99 under %v", o.P99), "%.0f/s", func(r *result) float64 { return float64(r.HighestRate) })
		}
		row(fmt.Sprintf("at %d/s: p99 of writes", o.Common), "%.1f ms", func(r *result) float64 { return r.Fixed.WriteP99Millis })
		row("  p99 of events", "%.1f ms", func(r *result) float64 { return r.Fixed.EventP99Millis })
		row("  median list", "%.0f ms", func(r *result) float64 { return r.Fixed.ListP50Millis })
		row("  CPU per write", "%.0f us", func(r *result) float64 { return r.Fixed.MicrosPerWrite })
		row("    of the busiest member", "%.0f us", func(r *result) float64 { return r.Fixed.BusiestMicrosPerWrite })
		row("  bytes written per write", "%.0f", func(r *result) float64 { return r.Fixed.WrittenBytesPerWrite })
		row("  bytes read from disk per write", "%.0f", func(r *result) float64 { return r.Fixed.ReadBytesPerWrite })
		row("  disk", "%.0f MB", func(r *result) float64 { return float64(r.Fixed.DiskBytes) / 1e6 })
		row("  resident memory", "%.0f MiB", func(r *result) float64 { return float64(r.Fixed.ResidentBytes) / (1 << 20) })
		row("    without mapped files", "%.0f MiB", func(r *result) float64 { return float64(r.Fixed.AnonymousBytes) / (1 << 20) })
		row("  load generator's CPU per write", "%.0f us", func(r *result) float64 { return r.Fixed.GeneratorMicrosPerWrite })
	}
	if o.Scrub {
		row("scrub: share of a core", "%.2f%%", func(r *result) float64 { return 100 * r.Scrub.CoreShare })
		row("  checked per day", "%.1f GB", func(r *result) float64 { return r.Scrub.BytesPerDay / 1e9 })
	}
	row("stop", "%.2f s", func(r *result) float64 { return r.StopSeconds })
	row("start, to the first read", "%.2f s", func(r *result) float64 { return r.RestartSeconds })
	row("watch events checked", "%.0f", func(r *result) float64 { return float64(r.EventsChecked) })
	_ = t.Flush() // nothing can be done about it
	for _, r := range results {
		if r.Errors > 0 {
			fmt.Fprintf(out, "%s had %d errors in round %d\n", r.Target, r.Errors, r.Round)
		}
		if r.Fixed != nil && !r.Fixed.Sustained {
			fmt.Fprintf(out, "%s did not sustain %d/s in round %d, so its costs are not comparable; lower -common\n", r.Target, o.Common, r.Round)
		}
	}
}
