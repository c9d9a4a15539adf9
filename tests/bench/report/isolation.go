package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	isolationID   = "isolation"
	memoryLimitID = "memory-limit"
)

// isolation is what the page needs of the output of tests/bench/isolation.
type isolation struct {
	LimitMiB float64    `json:"limitMiB,omitempty"`
	Runs     []scenario `json:"runs"`
}

// scenario is the quiet client beside some loads, on one target and in one round.
type scenario struct {
	Work         string      `json:"work"`
	Target       string      `json:"target"`
	Seconds      float64     `json:"seconds"`
	P50Millis    float64     `json:"p50Millis"`
	P99Millis    float64     `json:"p99Millis"`
	Errors       int         `json:"errors"`
	LeasesLost   int         `json:"leasesLost"`
	PeakMiB      float64     `json:"peakMiB"`
	ServerMicros float64     `json:"serverMicros"`
	Loads        []neighbour `json:"loads,omitempty"`
}

// neighbour has the outcomes of a load's calls. Failures counts them by message.
type neighbour struct {
	Name       string         `json:"name"`
	Operations float64        `json:"operations"`
	Bytes      float64        `json:"bytes"`
	Failures   map[string]int `json:"failures,omitempty"`
}

var (
	isolationTargets = []string{"etcd", "hawser"}
	// isolationWorks are in the order of the tables. The last has no quiet client.
	isolationWorks  = []string{"alone", "bulk", "bulk2", "list", "storm", "puts"}
	neighbourLabels = map[string]string{
		"alone": "none", "bulk": "64 bulk writers", "bulk2": "2 bulk writers", "list": "16 unlimited listers",
		"pages": "16 paginated listers", "storm": "reconnect storm", "compact": "compaction",
	}
)

func (s *section) extractIsolation(out output, into *record) error {
	found := &isolation{LimitMiB: out.Options.MemoryLimitBytes / mebibyte}
	var errs []error
	for _, m := range out.Results {
		if m.Failure != "" {
			errs = append(errs, fmt.Errorf("%s failed on %s", m.Work, m.Target))
		}
		if m.Seconds > 0 {
			found.Runs = append(found.Runs, scenario{
				m.Work, m.Target, hundredths(m.Seconds), hundredths(m.P50Millis), hundredths(m.P99Millis),
				m.Errors, m.LeasesLost, hundredths(m.PeakMiB), hundredths(m.ServerMicros), m.Loads,
			})
		}
	}
	into.Isolation = found
	works, targets := isolationWorks, isolationTargets
	if s.id == memoryLimitID {
		works, targets = []string{"all"}, []string{"hawser"}
	}
	for _, work := range works {
		for _, target := range targets {
			if found.of(work, target).Seconds == 0 {
				errs = append(errs, fmt.Errorf("%s was not measured on %s", work, target))
			}
		}
	}
	return errors.Join(errs...)
}

// rounds returns the runs of a work on a target, in order. all may be nil.
func (all *isolation) rounds(work, target string) []scenario {
	if all == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(all.Runs), func(s scenario) bool { return s.Work != work || s.Target != target })
}

// of combines those runs: latencies and CPU are medians, memory is the highest, and the rest are sums,
// so that no round's failure is hidden. The scenario is empty if there is no run.
func (all *isolation) of(work, target string) scenario {
	rounds := all.rounds(work, target)
	combined := scenario{
		P50Millis:    harness.Median(rounds, scenario.p50),
		P99Millis:    harness.Median(rounds, scenario.p99),
		ServerMicros: harness.Median(rounds, func(s scenario) float64 { return s.ServerMicros }),
	}
	for _, s := range rounds {
		combined.Seconds += s.Seconds
		combined.Errors += s.Errors
		combined.LeasesLost += s.LeasesLost
		combined.PeakMiB = max(combined.PeakMiB, s.PeakMiB)
		for i, load := range s.Loads {
			if i == len(combined.Loads) {
				combined.Loads = append(combined.Loads, neighbour{Name: load.Name, Failures: map[string]int{}})
			}
			combined.Loads[i].add(load)
		}
	}
	return combined
}

func (n *neighbour) add(round neighbour) {
	n.Operations += round.Operations
	n.Bytes += round.Bytes
	for message, count := range round.Failures {
		n.Failures[message] += count
	}
}

func (s scenario) p50() float64 { return s.P50Millis }
func (s scenario) p99() float64 { return s.P99Millis }

// rate is that of the first load.
func (s scenario) rate() float64 {
	if len(s.Loads) == 0 {
		return 0
	}
	return divide(s.Loads[0].Operations, s.Seconds)
}

// megabyteRate is that of the first load.
func (s scenario) megabyteRate() float64 {
	if len(s.Loads) == 0 {
		return 0
	}
	return divide(s.Loads[0].Bytes/1e6, s.Seconds)
}

// cells renders a load's throughput, rejections and other errors, the latter by cause. If it is the
// first load of several rounds, they give the throughput its spread.
func (n neighbour) cells(seconds float64, rounds ...scenario) string {
	throughput := fmt.Sprintf("%.1f MB/s", n.Bytes/1e6/seconds) + spread(rounds, scenario.megabyteRate, tenths)
	switch {
	case n.Operations == 0:
		throughput = fmt.Sprintf("no call succeeded in %.0f s", seconds)
	case n.Name == "storm":
		throughput = whole(n.Operations/seconds) + " watchers/s" + spread(rounds, scenario.rate, whole)
	case n.Name == "compact":
		throughput = fmt.Sprintf("%.0f in total", n.Operations)
	case n.Bytes/seconds < 1e5:
		throughput = fmt.Sprintf("%.0f calls in %.0f s", n.Operations, seconds)
	}
	rejections, causes := 0, map[string]int{}
	for message, count := range n.Failures {
		switch {
		case strings.Contains(message, "too many requests"):
			rejections += count
		case strings.Contains(message, "timed out"), strings.Contains(message, "deadline exceeded"):
			causes["timed out"] += count
		case strings.Contains(message, "larger than max"):
			causes["too large"] += count
		case strings.Contains(message, "compact"):
			causes["overtaken by a compaction"] += count
		default:
			causes["unclassified"] += count
		}
	}
	var others []string
	for _, cause := range slices.Sorted(maps.Keys(causes)) {
		others = append(others, fmt.Sprint(causes[cause], " ", cause))
	}
	return fmt.Sprintf("%s | %d | %s", throughput, rejections, cmp.Or(strings.Join(others, ", "), "0"))
}

// p99 compares the quiet client's p99 with that on etcd, round by round.
func (all *isolation) p99(work string) cell {
	c := compareRounds(all.rounds(work, "etcd"), all.rounds(work, "hawser"), scenario.p99)
	c.quantity = p99
	return c
}

// table renders the scenarios that have a quiet client. A p99 that is missing from the results is a dash.
func (all *isolation) table() string {
	text := "| Neighbour | Server | Put p50 | Put p99 | Failed puts | Leases lost | Neighbour's throughput | Rejected | Other errors | Peak memory of a node |\n" +
		"|---|---|---|---|---|---|---|---|---|---|"
	for _, work := range isolationWorks[:len(isolationWorks)-1] {
		for _, target := range isolationTargets {
			s, load := all.of(work, target), "- | - | -"
			if s.Seconds == 0 {
				continue
			}
			rounds := all.rounds(work, target)
			if len(s.Loads) > 0 {
				load = s.Loads[0].cells(s.Seconds, rounds...)
			}
			tail := "-"
			if s.P99Millis > 0 {
				tail = tenths(s.P99Millis) + " ms" + spread(rounds, scenario.p99, tenths)
			}
			text += fmt.Sprintf("\n| %s | %s | %.1f ms%s | %s | %d | %d | %s | %.0f MiB |", neighbourLabels[work], strings.Replace(target, "hawser", "Hawser", 1),
				s.P50Millis, spread(rounds, scenario.p50, tenths), tail, s.Errors, s.LeasesLost, load, s.PeakMiB)
		}
	}
	return text
}

// Isolation renders the figures of each scenario on etcd and on Hawser.
func (p *page) Isolation() string {
	all := p.results.of(isolationID).Isolation
	text := fmt.Sprintf("`%s`%s\n\n", p.Command(isolationID), p.Notes(isolationID))
	if all == nil {
		return text + "This is not measured yet."
	}
	return text + all.table()
}

// MemoryLimit renders the run of all loads under a memory limit.
func (p *page) MemoryLimit() string {
	all := p.results.of(memoryLimitID).Isolation
	text := fmt.Sprintf("`%s`%s\n\n", p.Command(memoryLimitID), p.Notes(memoryLimitID))
	s := all.of("all", "hawser")
	if s.Seconds == 0 {
		return text + "This is not measured yet."
	}
	text += fmt.Sprintf("In %.0f s, the peak resident memory of a node was %.0f MiB, with a limit of %.0f MiB. The quiet client's puts had a p50 of %.1f ms and a p99 of %.1f ms. Failed puts: %d. Leases lost: %d.\n\n",
		s.Seconds, s.PeakMiB, all.LimitMiB, s.P50Millis, s.P99Millis, s.Errors, s.LeasesLost)
	text += "| Neighbour | Throughput | Rejected | Other errors |\n|---|---|---|---|"
	for _, n := range s.Loads {
		text += fmt.Sprintf("\n| %s | %s |", neighbourLabels[n.Name], n.cells(s.Seconds))
	}
	return text
}
