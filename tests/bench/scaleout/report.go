package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

// plotted are the works that the chart shows.
var plotted = []struct{ work, label, colour string }{
	{"puts", "puts", "#0072b2"},
	{"guarded", "guarded puts, watched", "#009e73"},
	{"txns", "transactions", "#d55e00"},
	{"gets", "gets", "#aa4499"},
}

// ratio compares a rate with etcd's, or with that of three members if disks are capped. It is 0 without that run.
func ratio(r result, all []result) float64 {
	base := scenario{Work: r.Work, Members: replicas, Etcd: true}
	switch r.Work {
	case "disk":
		base.Etcd = false
	case "grow", "skewed", "moving", "prepared":
		base.Work = "puts"
	}
	for _, other := range all {
		if other.scenario == base && other.Rate > 0 {
			return r.Rate / other.Rate
		}
	}
	return 0
}

func sorted(results []result) []result {
	return slices.SortedFunc(slices.Values(results), func(a, b result) int {
		return cmp.Or(cmp.Compare(a.Work, b.Work), cmp.Compare(a.Members, b.Members), cmp.Compare(b.String(), a.String()))
	})
}

// table returns the results as Markdown, followed by the errors that clients saw.
func table(results []result) string {
	var rows, failures strings.Builder
	rows.WriteString("| Run | Per second | Ratio | p99, ms | Links | Cores | Ranges | Changes | Elections | Failures |\n|---|---|---|---|---|---|---|---|---|---|\n")
	for _, r := range sorted(results) {
		failed := 0
		for text, count := range r.Failures {
			failed += count
			fmt.Fprintf(&failures, "%s: %d times %q\n", r.scenario, count, text)
		}
		relative := ""
		if x := ratio(r, results); x > 0 {
			relative = fmt.Sprintf("%.2fx", x)
		}
		fmt.Fprintf(&rows, "| %s | %.0f | %s | %.0f | %d%% to %d%% | %.2f | %d | %d | %d | %d |\n",
			r.scenario, r.Rate, relative, r.P99Millis, slices.Min(r.Links), slices.Max(r.Links), r.Cores, r.Ranges, r.Changes, r.Elections, failed)
	}
	return rows.String() + failures.String()
}

// conditions returns the lines that a reader of the chart needs to judge its ratios.
func (o *options) conditions() []string {
	return []string{
		fmt.Sprintf("Each member's link was capped at %g Mbit/s, and values had %g KiB.", float64(o.linkBits)/1e6, float64(o.valueBytes)/1024),
		fmt.Sprintf("Each range had %d replicas. All members ran on one machine, and each point is one run.", replicas),
		"These ratios do not apply to members that are limited by their CPU.",
	}
}

// etcdRate returns etcd's rate under a work, or 0 without that run.
func etcdRate(work string, all []result) float64 {
	for _, r := range all {
		if r.Work == work && r.Etcd {
			return r.Rate
		}
	}
	return 0
}

// chart returns an SVG image of the ratios against the members, with the conditions and etcd's rates.
func chart(results []result, conditions []string) string {
	const left, right, top, bottom = 60.0, 480.0, 100.0, 380.0
	members, highest := 2*replicas, 2.0
	for _, r := range results {
		members, highest = max(members, r.Members), max(highest, math.Ceil(ratio(r, results)))
	}
	x := func(n int) float64 { return left + (right-left)*float64(n-replicas)/float64(members-replicas) }
	y := func(ratio float64) float64 { return bottom - (bottom-top)*ratio/highest }
	var b strings.Builder
	text := func(x, y float64, anchor, colour, text string) {
		fmt.Fprintf(&b, "<text x=\"%.0f\" y=\"%.0f\" text-anchor=%q fill=%q>%s</text>\n", x, y, anchor, colour, text)
	}
	b.WriteString(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 760 430" font-family="sans-serif" font-size="13">` + "\n")
	b.WriteString(`<rect width="760" height="430" fill="white"/>` + "\n")
	text(left, 22, "start", "black", "Highest rate over slow links, as a multiple of three etcd members")
	for i, line := range conditions {
		text(left, 42+18*float64(i), "start", "#555", line)
	}
	for line := 0.0; line <= highest; line++ {
		fmt.Fprintf(&b, "<path d=\"M%.0f %.0fH%.0f\" stroke=\"#ddd\"/>\n", left, y(line), right)
		text(left-10, y(line)+4, "end", "#555", fmt.Sprintf("%.0fx", line))
	}
	fmt.Fprintf(&b, "<path d=\"M%.0f %.0fH%.0f\" stroke=\"#555\" stroke-dasharray=\"5\"/>\n", left, y(1), right)
	text(right+10, y(1)+4, "start", "#555", "etcd, three members")
	for n := replicas; n <= members; n += replicas {
		text(x(n), bottom+18, "middle", "#555", fmt.Sprint(n))
	}
	text((left+right)/2, bottom+38, "middle", "#555", "members")
	for i, series := range plotted {
		var points []string
		for _, r := range sorted(results) {
			if at := ratio(r, results); r.Work == series.work && !r.Etcd && at > 0 {
				points = append(points, fmt.Sprintf("%.0f,%.0f", x(r.Members), y(at)))
				fmt.Fprintf(&b, "<circle cx=\"%.0f\" cy=\"%.0f\" r=\"4\" fill=%q/>\n", x(r.Members), y(at), series.colour)
			}
		}
		if len(points) > 0 {
			fmt.Fprintf(&b, "<polyline points=%q fill=\"none\" stroke=%q stroke-width=\"2\"/>\n", strings.Join(points, " "), series.colour)
			legend := fmt.Sprintf("● %s (etcd: %.0f/s)", series.label, etcdRate(series.work, results))
			text(right+16, top+20*float64(i), "start", series.colour, legend)
		}
	}
	return b.String() + "</svg>\n"
}
