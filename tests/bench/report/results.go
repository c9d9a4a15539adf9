package main

import (
	"fmt"
	"math"
	"slices"
)

// resultSet is one table of the page: workloads by targets, relative to etcd.
type resultSet struct {
	ID      string   `json:"id"`
	Title   string   `json:"title"`
	Members int      `json:"members"`
	NoChart bool     `json:"noChart,omitempty"`
	Targets []target `json:"targets"`
	Rows    []row    `json:"rows"`
}

// target is a column. Name is a value of the -targets flag of tests/bench.
type target struct {
	Name  string `json:"name"`
	Label string `json:"label"`
}

// row is a workload. Work is a value of the -works flag of tests/bench. A zero figure
// was not recorded.
type row struct {
	Work          string  `json:"work"`
	Label         string  `json:"label"`
	EtcdPerSecond float64 `json:"etcdPerSecond,omitempty"`
	// Ratios has one element per target.
	Ratios []ratio `json:"ratios"`
}

// ratio is Hawser's throughput and CPU per operation, each divided by etcd's.
type ratio struct {
	Rate float64 `json:"rate"`
	CPU  float64 `json:"cpu,omitempty"`
}

// run is the part of the JSON output of tests/bench that the page uses.
type run struct {
	Options struct{ Members int }
	Results []measurement
}

type measurement struct {
	Work, Target                      string
	Round                             int
	Operations, Seconds, ServerMicros float64
}

func (m measurement) perSecond() float64 { return m.Operations / m.Seconds }

func (s *resultSet) validate() error {
	for _, r := range s.Rows {
		if len(r.Ratios) != len(s.Targets) {
			return fmt.Errorf("set %s, work %s: %d ratios for %d targets", s.ID, r.Work, len(r.Ratios), len(s.Targets))
		}
	}
	return nil
}

// record replaces every figure of the set. Like tests/bench, it takes the median of the
// ratios within each round, because the machine's speed drifts between rounds.
func (s *resultSet) record(r run) error {
	if r.Options.Members != s.Members {
		return fmt.Errorf("set %s needs a run with -members %d, not %d", s.ID, s.Members, r.Options.Members)
	}
	for i := range s.Rows {
		row := &s.Rows[i]
		etcd := r.rounds(row.Work, "etcd")
		row.Ratios = nil
		for _, t := range s.Targets {
			var rates, cpus, etcdRates []float64
			for round, m := range r.rounds(row.Work, t.Name) {
				if base, ok := etcd[round]; ok {
					rates = append(rates, m.perSecond()/base.perSecond())
					cpus = append(cpus, m.ServerMicros/base.ServerMicros)
					etcdRates = append(etcdRates, base.perSecond())
				}
			}
			if len(rates) == 0 {
				return fmt.Errorf("no round has work %s on both etcd and %s; rerun with these in -works and -targets", row.Work, t.Name)
			}
			row.EtcdPerSecond = math.Round(median(etcdRates))
			row.Ratios = append(row.Ratios, ratio{Rate: hundredths(median(rates)), CPU: hundredths(median(cpus))})
		}
	}
	return nil
}

// rounds returns the usable measurements of a work on a target, by round.
func (r run) rounds(work, target string) map[int]measurement {
	found := make(map[int]measurement)
	for _, m := range r.Results {
		if m.Work == work && m.Target == target && m.Operations > 0 && m.Seconds > 0 && m.ServerMicros > 0 {
			found[m.Round] = m
		}
	}
	return found
}

func median(values []float64) float64 {
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

func hundredths(v float64) float64 { return math.Round(v*100) / 100 }
