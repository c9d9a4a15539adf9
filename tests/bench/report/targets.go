package main

import (
	"fmt"
	"slices"
	"strings"
)

// target is a bound that the project has set for a figure.
type target struct {
	figure, bound    string
	measured, missed bool
}

func (t target) verdict() string {
	switch {
	case !t.measured:
		return notMeasured
	case t.missed:
		return "missed"
	}
	return "met"
}

// atMost and atLeast bound a ratio, which is 0 if it was not measured.
func atMost(figure string, ratio, bound float64) target {
	return target{figure, fmt.Sprintf("≤ %gx", bound), ratio > 0, ratio > bound}
}

func atLeast(figure string, ratio, bound float64) target {
	return target{figure, fmt.Sprintf("≥ %gx", bound), ratio > 0, ratio < bound}
}

// judge compares a ratio with the column's target.
func (c column) judge(figure string, ratio float64) target {
	if c.higher {
		return atLeast(figure, ratio, c.target)
	}
	return atMost(figure, ratio, c.target)
}

// Targets renders the table of all targets.
func (p *page) Targets() string {
	var all []target
	for _, s := range sections {
		for _, c := range slices.Concat(p.rows(s.id)...) {
			if c.target > 0 {
				all = append(all, c.judge(c.title(), c.Ratio))
			}
		}
	}
	var text strings.Builder
	text.WriteString("| Figure | Target | Result |\n|---|---|---|")
	for _, t := range slices.Concat(all, []target{p.soakTarget()}, p.isolationTargets()) {
		fmt.Fprintf(&text, "\n| %s | %s | %s |", t.figure, t.bound, t.verdict())
	}
	return text.String()
}

func (p *page) soakTarget() target {
	s := p.results.of(soakID).Soak
	return target{"Soak: errors, and periods not sustained", "0", s != nil, s != nil && s.Errors+s.Unsustained > 0}
}

func (p *page) isolationTargets() []target {
	runs, limited := p.results.of(isolationID).Isolation, p.results.of(memoryLimitID).Isolation
	overload := limited.of("all", "hawser")
	leasesLost := overload.LeasesLost
	for _, work := range isolationWorks {
		leasesLost += runs.of(work, "hawser").LeasesLost
	}
	return []target{
		atMost("Isolation: a quiet client's p99 beside 64 bulk writers", runs.p99("bulk").Ratio, 0.2),
		{"Isolation and memory limit: leases lost", "0", runs != nil || limited != nil, leasesLost > 0},
		{"Memory limit: peak memory", "under the limit", overload.Seconds > 0, limited != nil && overload.PeakMiB >= limited.LimitMiB},
	}
}
