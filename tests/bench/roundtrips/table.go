package main

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

type cell struct {
	layout layout
	row    *row
}

type results map[cell]figure

// writeJSON saves the figures, unless name is empty.
func (found results) writeJSON(name string) error {
	if name == "" {
		return nil
	}
	var all []map[string]any
	for c, f := range found {
		all = append(all, map[string]any{"work": c.row.name, "target": c.layout.String(), "value": f.value, "plain": f.plain})
	}
	return harness.WriteJSON(name, map[string]any{"results": all})
}

func (r *row) format(f figure) string {
	switch r.unit {
	case milliseconds:
		return fmt.Sprintf("%.1f ms", f.value)
	case perSecond:
		return fmt.Sprintf("%.0f/s", f.value)
	}
	return fmt.Sprintf("%.0f/s of %.0f/s", f.value, f.plain)
}

func (r *row) formatTarget(l layout) string {
	switch target := r.target(l); {
	case target == noTarget:
		return "-"
	case r.unit != milliseconds:
		return fmt.Sprintf("at least %gx", target)
	case l.remote():
		return fmt.Sprintf("%g round trips", target)
	default:
		return fmt.Sprintf("at most %gx", target)
	}
}

// text renders a cell, in bold if it misses its target.
func (found results) text(l layout, r *row, delay time.Duration) string {
	f, ok := found[cell{l, r}]
	if !ok {
		return "-"
	}
	if l.ranges == 0 {
		return r.format(f)
	}
	base, target := f.plain, r.target(l)
	if r.needsEtcd(l) {
		base = found[cell{l.etcd(), r}].value
	}
	var score string
	var missed bool
	if r.unit == milliseconds && l.remote() {
		// The fraction is the time for CPU and disks.
		trips := f.value / (delay.Seconds() * 1000)
		score, missed = fmt.Sprintf("%.1f", trips), target != noTarget && math.Floor(trips) > target
	} else {
		ratio := math.Round(f.value/base*100) / 100
		score, missed = fmt.Sprintf("%.2fx", ratio), r.unit == milliseconds && ratio > target || r.unit != milliseconds && ratio < target
	}
	if missed {
		score = "**" + score + "**"
	}
	return fmt.Sprintf("%s (%s)", score, r.format(f))
}

// print writes one table for the layouts in which every node has every replica, and one for the rest.
func (found results) print(w io.Writer, o *options) {
	fmt.Fprintf(w, "\nRound-trip time %v. Columns are MEMBERSxRANGES. Latencies are the mean over members of the median. Bold misses the target.\n", o.delay)
	for _, remote := range []bool{false, true} {
		layouts := slices.DeleteFunc(slices.Clone(o.layouts), func(l layout) bool { return l.remote() != remote })
		var columns []layout
		for _, l := range layouts {
			if !slices.Contains(columns, l.etcd()) {
				columns = append(columns, l.etcd())
			}
			columns = append(columns, l)
		}
		var body strings.Builder
		for _, r := range o.rows {
			if !slices.ContainsFunc(layouts, r.appliesTo) {
				continue
			}
			fmt.Fprintf(&body, "| %s | %s |", r.label, r.formatTarget(layouts[0]))
			for _, l := range columns {
				fmt.Fprintf(&body, " %s |", found.text(l, r, o.delay))
			}
			body.WriteString("\n")
		}
		if body.Len() == 0 {
			continue
		}
		fmt.Fprint(w, "\n| Call | Target |")
		for _, l := range columns {
			fmt.Fprintf(w, " %s |", l)
		}
		fmt.Fprintf(w, "\n|%s\n%s", strings.Repeat("---|", 2+len(columns)), &body)
	}
}
