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
	for _, t := range slices.Concat(all, p.soakTargets(), p.isolationTargets(), p.followTargets()) {
		fmt.Fprintf(&text, "\n| %s | %s | %s |", t.figure, t.bound, t.verdict())
	}
	return text.String()
}

func (p *page) soakTargets() []target {
	s := p.results.of(soakID).Soak
	measured := s != nil
	if !measured {
		s = &soak{}
	}
	all := []target{
		{"Soak: errors, and periods not sustained", "0", measured, s.Errors+s.Unsustained > 0},
		{"Soak: peak memory", "under 1 GiB", measured, s.PeakMiB >= 1024},
		{"Soak: restart", "under 2 s", s.RestartSeconds > 0, s.RestartSeconds >= 2},
	}
	for _, c := range drifting {
		all = append(all, c.judge("Soak: "+c.name+", last third relative to the middle one", s.Drift[c.name].Ratio))
	}
	return all
}

func (p *page) isolationTargets() (all []target) {
	runs, limited := p.results.of(isolationID).Isolation, p.results.of(memoryLimitID).Isolation
	overload := limited.of("all", "hawser")
	leasesLost := overload.LeasesLost + runs.of("alone", "hawser").LeasesLost
	for _, work := range isolationWorks[1 : len(isolationWorks)-1] {
		s, prefix := runs.of(work, "hawser"), "Isolation, "+neighbourLabels[work]+": "
		leasesLost += s.LeasesLost
		all = append(all,
			atMost(prefix+"p50, relative to no neighbour", runs.slowdown(work), 10),
			atMost(prefix+"p99", runs.p99(work).Ratio, 0.2))
		if strings.HasPrefix(work, "bulk") {
			all = append(all, atLeast(prefix+"their throughput, relative to the baseline", runs.throughputRatio(work), 0.7))
		}
	}
	return append(all,
		atMost("Isolation: CPU per put, relative to the baseline", divide(runs.of("puts", "hawser").ServerMicros, runs.of("puts", "baseline").ServerMicros), 1.03),
		target{"Isolation and memory limit: leases lost", "0", runs != nil || limited != nil, leasesLost > 0},
		target{"Memory limit: peak memory", "under the limit", overload.Seconds > 0, limited != nil && overload.PeakMiB >= limited.LimitMiB})
}

func (p *page) followTargets() (all []target) {
	steps := p.results.of(followID).Follow
	cheaperPut := min(steps.of("put", "etcd").ServerMicros, steps.of("put", "hawser").ServerMicros)
	for _, load := range []string{"full", "half"} {
		all = append(all, atMost("Following at "+load+" load: CPU per revision, relative to the cheaper put", divide(steps.of(load, "follower").ServerMicros, cheaperPut), 1))
	}
	for _, work := range []string{"load", "delete"} {
		all = append(all, atMost("Following: peak memory of a "+work+", large store relative to the small one", steps.memoryGrowth(work).Ratio, levelMemory))
	}
	half := steps.of("half", "follower")
	return append(all, target{"Following at half load: longest lag", "under 1 s", half.Operations > 0, half.MaxMillis >= maxLagMillis})
}
