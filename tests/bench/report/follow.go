package main

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/dustin/go-humanize"
)

const followID = "follow"

// following is what the page needs of the output of tests/bench/follow.
type following []followStep

// followStep is a load on one target, or a step of the memory part. Operations are revisions or keys.
type followStep struct {
	Work         string  `json:"work"`
	Target       string  `json:"target"`
	Operations   float64 `json:"operations"`
	Seconds      float64 `json:"seconds"`
	ServerMicros float64 `json:"serverMicros"`
	P50Millis    float64 `json:"p50Millis,omitempty"`
	P99Millis    float64 `json:"p99Millis,omitempty"`
	MaxMillis    float64 `json:"maxMillis,omitempty"`
	PeakMiB      float64 `json:"peakMiB,omitempty"`
}

// followSteps are the works and targets of a complete run.
var followSteps = [][2]string{
	{"put", "etcd"}, {"put", "hawser"}, {"half", "follower"}, {"full", "follower"},
	{"load-small", "follower"}, {"load-large", "follower"}, {"delete-small", "follower"}, {"delete-large", "follower"},
}

const (
	maxLagMillis = 1000
	// levelMemory is the ratio that counts as no growth, as in the soak.
	levelMemory = 1.1
)

func extractFollow(out output, into *record) error {
	for _, m := range out.Results {
		into.Follow = append(into.Follow, followStep{
			m.Work, m.Target, m.Operations, hundredths(m.Seconds), hundredths(m.ServerMicros),
			hundredths(m.P50Millis), hundredths(m.P99Millis), hundredths(m.MaxMillis), hundredths(m.PeakMiB),
		})
	}
	var errs []error
	for _, step := range followSteps {
		if into.Follow.of(step[0], step[1]).Operations == 0 {
			errs = append(errs, fmt.Errorf("%s was not measured on %s", step[0], step[1]))
		}
	}
	if alone, half := into.Follow.of("put", "etcd"), into.Follow.of("half", "follower"); half.Operations > 0 && half.rate() < 0.475*alone.rate() {
		into.Caveats = append(into.Caveats, "Beside the follower, the source did not sustain half of its highest rate.")
	}
	return errors.Join(errs...)
}

// of returns an empty step if there is none.
func (all following) of(work, target string) followStep {
	if i := slices.IndexFunc(all, func(s followStep) bool { return s.Work == work && s.Target == target }); i >= 0 {
		return all[i]
	}
	return followStep{}
}

func (s followStep) rate() float64 { return divide(s.Operations, s.Seconds) }

func whole(v float64) string { return humanize.Comma(int64(math.Round(v))) }

// Follow renders the follower's CPU, lag and memory.
func (p *page) Follow() string {
	all := p.results.of(followID).Follow
	text := fmt.Sprintf("`%s`%s\n\n", p.Command(followID), p.Notes(followID))
	if len(all) == 0 {
		return text + "This is not measured yet."
	}
	return text + all.rates() + "\n" + all.memory()
}

func (all following) rates() string {
	etcd, hawser := all.of("put", "etcd"), all.of("put", "hawser")
	text := "| Load | Revisions/s | CPU per revision | Relative to a put to etcd | Relative to a put to Hawser | Lag p50 | Lag p99 | Longest lag |\n" +
		"|---|---|---|---|---|---|---|---|\n"
	row := func(label string, s followStep, rest string) {
		if s.Operations > 0 {
			text += fmt.Sprintf("| %s | %s | %.0f µs | %s |\n", label, whole(s.rate()), s.ServerMicros, rest)
		}
	}
	lag := func(s followStep) string {
		return fmt.Sprintf("%s ms | %s ms | %s ms", whole(s.P50Millis), whole(s.P99Millis), whole(s.MaxMillis))
	}
	row("Puts to etcd alone, at its highest rate", etcd, "- | - | - | - | -")
	row("Puts to the promoted follower alone, at its highest rate", hawser, "- | - | - | - | -")
	full, half := all.of("full", "follower"), all.of("half", "follower")
	row("Following etcd at full load", full, fmt.Sprintf("%s | %s | %s",
		against(full.ServerMicros, etcd.ServerMicros, 1, false), against(full.ServerMicros, hawser.ServerMicros, 1, false), lag(full)))
	row("Following etcd at half of its highest rate", half, fmt.Sprintf("%s | %s | %s (under 1 s%s)",
		against(half.ServerMicros, etcd.ServerMicros, 1, false), against(half.ServerMicros, hawser.ServerMicros, 1, false), lag(half), missedIf(half.MaxMillis >= maxLagMillis)))
	return text
}

func (all following) memory() string {
	text := "| Peak memory of a node | Small store | Large store | Ratio |\n|---|---|---|---|"
	cell := func(s followStep) string {
		if s.Operations == 0 {
			return notMeasured
		}
		return fmt.Sprintf("%.0f MiB (%s keys in %.0f s)", s.PeakMiB, whole(s.Operations), s.Seconds)
	}
	for _, work := range [][2]string{{"load", "During the load"}, {"delete", "During a delete of all keys"}} {
		small, large, ratio := all.of(work[0]+"-small", "follower"), all.of(work[0]+"-large", "follower"), notMeasured
		if large.Operations > 0 {
			ratio = against(large.PeakMiB, small.PeakMiB, levelMemory, false)
		}
		text += fmt.Sprintf("\n| %s | %s | %s | %s |", work[1], cell(small), cell(large), ratio)
	}
	return text
}
