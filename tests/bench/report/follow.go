package main

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/hawser-kv/hawser/tests/bench/harness"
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

// extractFollow records the steps of a run, with a caveat for each way in which the source fell short.
func extractFollow(out output, into *record) error {
	var rejected int64
	for _, m := range out.Results {
		rejected += m.Rejected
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
	if rejected > 0 {
		into.Caveats = append(into.Caveats, fmt.Sprintf("While it was followed, etcd rejected %s puts with `too many requests`, and the clients repeated them.", humanize.Comma(rejected)))
	}
	return errors.Join(errs...)
}

// rounds returns the steps of a work on a target.
func (all following) rounds(work, target string) []followStep {
	return slices.DeleteFunc(slices.Clone(all), func(s followStep) bool { return s.Work != work || s.Target != target })
}

// of returns the medians of those steps, with the longest lag of any. The figures are 0 if there is no step.
func (all following) of(work, target string) followStep {
	rounds := all.rounds(work, target)
	combined := followStep{
		Work: work, Target: target,
		Operations:   harness.Median(rounds, func(s followStep) float64 { return s.Operations }),
		ServerMicros: harness.Median(rounds, followStep.cpu),
		P50Millis:    harness.Median(rounds, followStep.p50),
		P99Millis:    harness.Median(rounds, followStep.p99),
		PeakMiB:      harness.Median(rounds, followStep.peak),
		Seconds:      harness.Median(rounds, func(s followStep) float64 { return s.Seconds }),
	}
	for _, s := range rounds {
		combined.MaxMillis = max(combined.MaxMillis, s.MaxMillis)
	}
	return combined
}

// amount renders the median of a value over the rounds of a step, with its unit and spread.
func (all following) amount(s followStep, value func(followStep) float64, unit string) string {
	rounds := all.rounds(s.Work, s.Target)
	return whole(harness.Median(rounds, value)) + unit + spread(rounds, value, whole)
}

// ratio compares a value of two steps, round by round.
func (all following) ratio(s, base followStep, value func(followStep) float64) cell {
	return compareRounds(all.rounds(base.Work, base.Target), all.rounds(s.Work, s.Target), value)
}

func (s followStep) rate() float64 { return divide(s.Operations, s.Seconds) }
func (s followStep) cpu() float64  { return s.ServerMicros }
func (s followStep) p50() float64  { return s.P50Millis }
func (s followStep) p99() float64  { return s.P99Millis }
func (s followStep) peak() float64 { return s.PeakMiB }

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

// rates renders the table of CPU and lag.
func (all following) rates() string {
	etcd, hawser := all.of("put", "etcd"), all.of("put", "hawser")
	text := "| Load | Revisions/s | CPU per revision | Relative to a put to etcd | Relative to a put to Hawser | Lag p50 | Lag p99 | Longest lag |\n" +
		"|---|---|---|---|---|---|---|---|\n"
	row := func(label string, s followStep, rest string) {
		if s.Operations > 0 {
			text += fmt.Sprintf("| %s | %s | %s | %s |\n", label, all.amount(s, followStep.rate, ""), all.amount(s, followStep.cpu, " µs"), rest)
		}
	}
	followed := func(label string, s followStep) {
		row(label, s, fmt.Sprintf("%s | %s | %s | %s | %s ms", all.ratio(s, etcd, followStep.cpu).ratio(),
			all.ratio(s, hawser, followStep.cpu).ratio(), all.amount(s, followStep.p50, " ms"), all.amount(s, followStep.p99, " ms"), whole(s.MaxMillis)))
	}
	row("Puts to etcd alone, at its highest rate", etcd, "- | - | - | - | -")
	row("Puts to the promoted follower alone, at its highest rate", hawser, "- | - | - | - | -")
	followed("Following etcd at full load", all.of("full", "follower"))
	followed("Following etcd at half of its highest rate", all.of("half", "follower"))
	return text
}

// memoryGrowth is the peak memory of a work on the large store, relative to the small one.
func (all following) memoryGrowth(work string) cell {
	return all.ratio(all.of(work+"-large", "follower"), all.of(work+"-small", "follower"), followStep.peak)
}

// memory renders the table of peak memory.
func (all following) memory() string {
	text := "| Peak memory of a node | Small store | Large store | Ratio |\n|---|---|---|---|"
	cell := func(s followStep) string {
		if s.Operations == 0 {
			return notMeasured
		}
		return fmt.Sprintf("%s (%s keys in %.0f s)", all.amount(s, followStep.peak, " MiB"), whole(s.Operations), s.Seconds)
	}
	for _, work := range [][2]string{{"load", "During the load"}, {"delete", "During a delete of all keys"}} {
		small, large := all.of(work[0]+"-small", "follower"), all.of(work[0]+"-large", "follower")
		text += fmt.Sprintf("\n| %s | %s | %s | %s |", work[1], cell(small), cell(large), all.memoryGrowth(work[0]).ratio())
	}
	return text
}
