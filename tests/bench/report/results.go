package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// record is an element of results.json: the last run of a section, or of a program that writes no JSON.
type record struct {
	ID      string           `json:"id"`
	Version string           `json:"version,omitempty"`
	Date    string           `json:"date,omitempty"`
	Command string           `json:"command,omitempty"`
	Seconds float64          `json:"seconds,omitempty"`
	Machine *harness.Machine `json:"machine,omitempty"`
	// Runs is how often Command ran, if more than once.
	Runs int `json:"runs,omitempty"`
	// Failed is set if the run ended with an error. It has the figures up to that.
	Failed bool `json:"failed,omitempty"`
	// Caveats qualify the figures.
	Caveats []string          `json:"caveats,omitempty"`
	Figures map[string]figure `json:"figures,omitempty"`
	Soak    *soak             `json:"soak,omitempty"`
	// Isolation replaces Figures in the sections of that program.
	Isolation *isolation `json:"isolation,omitempty"`
	// Follow does the same for that program.
	Follow following `json:"follow,omitempty"`

	// The figures of a program that writes no JSON are copied from its output as text.
	Title string `json:"title,omitempty"`
	Text  string `json:"text,omitempty"`
}

// figure has medians over the rounds. Ratio is the median of the ratios within rounds, because
// the machine's speed drifts between them.
type figure struct {
	Base  float64 `json:"base"`
	Value float64 `json:"value"`
	Ratio float64 `json:"ratio"`
	// Lowest and Highest are the extremes of those ratios. Both are 0 after a single round.
	Lowest  float64 `json:"lowest,omitempty"`
	Highest float64 `json:"highest,omitempty"`
}

// tie reports whether the rounds disagree on which side is better.
func (f figure) tie() bool { return f.Lowest <= 1 && 1 <= f.Highest }

func key(r row, c column) string { return r.label + ": " + c.name }

// soak summarises a soak. Drift has the medians of its middle and of its last third.
type soak struct {
	Errors         int               `json:"errors"`
	Unsustained    int               `json:"unsustainedPeriods"`
	PeakMiB        float64           `json:"peakMiB"`
	RestartSeconds float64           `json:"restartSeconds"`
	Drift          map[string]figure `json:"drift"`
}

// drifting are the quantities that must level off in a soak.
var drifting = []quantity{
	{"rate", "/s", true, func(m measurement) float64 { return divide(m.Fixed.Writes, m.Fixed.Seconds) }},
	writeP99, resident, disk,
}

// output is what the page needs of the JSON that the programs write.
type output struct {
	Machine *harness.Machine
	Options struct {
		Members          int
		MemoryLimitBytes float64
	}
	Results []measurement
}

// addRound adds the results of another run, as the given round.
func (out *output) addRound(round int, run output) {
	for _, m := range run.Results {
		m.Round = round
		out.Results = append(out.Results, m)
	}
}

// measurement has the fields of all programs.
type measurement struct {
	Work, Target                                          string
	Round                                                 int
	Operations, Seconds, ServerMicros, P99Millis, PeakMiB float64
	WrittenBytes                                          float64
	Extra                                                 map[string]float64
	// These are from isolation.
	P50Millis  float64
	LeasesLost int
	Loads      []neighbour
	// These are from follow.
	MaxMillis float64
	Rejected  int64
	// Value is from roundtrips, and the rest from kube.
	Value                       float64
	HighestRate, RestartSeconds float64
	Errors                      int
	Failure                     string
	Fixed                       period
	Steps, Soak                 []period
}

// sustainedNothing reports whether a search ended normally with a highest rate of 0.
func (m measurement) sustainedNothing() bool {
	return m.HighestRate == 0 && len(m.Steps) > 0 && m.Failure == ""
}

type period struct {
	Sustained                                                   bool
	Writes, Seconds, WriteP99Millis, EventP99Millis             float64
	WriteP50Millis, ReadBytesPerWrite                           float64
	BusiestMicrosPerWrite, WrittenBytesPerWrite, ListP50Millis  float64
	DiskBytes, ResidentBytes, AnonymousBytes, PeakResidentBytes float64
}

func divide(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}

func hundredths(v float64) float64 { return math.Round(v*100) / 100 }

const coldCache = "During this run, the servers had to read some data from disk because it was not in the page cache, so the latencies and the CPU may be too high."

// extract fills a record with the figures that an output has. The error names those that it lacks.
func (s *section) extract(out output, into *record) error {
	if s.members != 0 && out.Options.Members != s.members {
		return fmt.Errorf("%s needs a run with -members %d, not %d", s.id, s.members, out.Options.Members)
	}
	if s.id == soakID {
		return extractSoak(out, into)
	}
	if s.id == followID {
		return extractFollow(out, into)
	}
	if s.id == isolationID || s.id == memoryLimitID {
		return s.extractIsolation(out, into)
	}
	var errs []error
	for _, m := range out.Results {
		if m.Failure != "" {
			errs = append(errs, fmt.Errorf("%s failed", m.Target))
		}
		if m.Failure != "" && m.HighestRate > 0 {
			into.Caveats = append(into.Caveats, "The search on "+m.Target+" ended early, so its highest rate is a lower bound.")
		}
		if m.sustainedNothing() {
			into.Caveats = append(into.Caveats, m.Target+" sustained none of the rates.")
		}
		if m.Fixed.Seconds > 0 && !m.Fixed.Sustained {
			into.Caveats = append(into.Caveats, m.Target+" did not sustain the fixed rate, so the costs are not comparable.")
		}
		if m.Fixed.ReadBytesPerWrite >= 1000 {
			into.Caveats = append(into.Caveats, coldCache)
		}
		if m.Errors > 0 {
			into.Caveats = append(into.Caveats, fmt.Sprintf("Failed calls of %s in round %d, at all rates: %d.", m.Target, m.Round, m.Errors))
		}
	}
	slices.Sort(into.Caveats)
	into.Caveats = slices.Compact(into.Caveats) // Rounds repeat them.
	into.Figures = map[string]figure{}
	for _, r := range s.rows {
		subject := cmp.Or(r.subject, s.subject)
		for _, c := range r.columns {
			if rounds := out.pairs(r.work, s.base, subject, c.quantity); len(rounds) > 0 {
				into.Figures[key(r, c)] = medians(rounds)
			} else {
				errs = append(errs, fmt.Errorf("no round has the %s of work %s on both %s and %s", c.name, r.work, s.base, subject))
			}
		}
	}
	return errors.Join(errs...)
}

// pairs returns a figure for each round in which both targets have a quantity.
func (out output) pairs(work, base, subject string, q quantity) (rounds []figure) {
	for _, b := range out.Results {
		for _, m := range out.Results {
			known := q.value(m) > 0 || q.name == highestRate.name && m.sustainedNothing()
			if b.Work == work && m.Work == work && b.Target == base && m.Target == subject && b.Round == m.Round && q.value(b) > 0 && known {
				rounds = append(rounds, figure{Base: q.value(b), Value: q.value(m), Ratio: q.value(m) / q.value(b)})
			}
		}
	}
	return rounds
}

// medians combines rounds into one figure, with the spread of their ratios.
func medians(rounds []figure) figure {
	combined := figure{
		Base:  hundredths(harness.Median(rounds, func(f figure) float64 { return f.Base })),
		Value: hundredths(harness.Median(rounds, func(f figure) float64 { return f.Value })),
		// A ratio of 0 would mean that it was not measured.
		Ratio: max(0.01, hundredths(harness.Median(rounds, func(f figure) float64 { return f.Ratio }))),
	}
	if len(rounds) > 1 {
		byRatio := func(a, b figure) int { return cmp.Compare(a.Ratio, b.Ratio) }
		combined.Lowest = hundredths(slices.MinFunc(rounds, byRatio).Ratio)
		combined.Highest = hundredths(slices.MaxFunc(rounds, byRatio).Ratio)
	}
	return combined
}

func extractSoak(out output, into *record) error {
	i := slices.IndexFunc(out.Results, func(m measurement) bool { return m.Target == "hawser" && len(m.Soak) >= 3 })
	if i < 0 {
		return errors.New("no soak of hawser has three periods")
	}
	m := out.Results[i]
	into.Soak = &soak{Errors: m.Errors, RestartSeconds: hundredths(m.RestartSeconds), Drift: map[string]figure{}}
	for _, p := range m.Soak {
		into.Soak.PeakMiB = max(into.Soak.PeakMiB, math.Round(p.PeakResidentBytes/mebibyte))
		if !p.Sustained {
			into.Soak.Unsustained++
		}
	}
	n := len(m.Soak)
	for _, c := range drifting {
		value := func(p period) float64 { return c.value(measurement{Fixed: p}) }
		middle, last := harness.Median(m.Soak[n/3:2*n/3], value), harness.Median(m.Soak[2*n/3:], value)
		into.Soak.Drift[c.name] = medians([]figure{{Base: middle, Value: last, Ratio: divide(last, middle)}})
	}
	if m.Failure != "" {
		return errors.New("the soak failed")
	}
	return nil
}

// results is the content of results.json.
type results []record

// of returns an empty record if there is none.
func (all results) of(id string) record {
	if i := slices.IndexFunc(all, func(r record) bool { return r.ID == id }); i >= 0 {
		return all[i]
	}
	return record{}
}

// size counts a record's figures.
func (r record) size() int {
	if r.Soak != nil {
		return len(r.Soak.Drift)
	}
	if r.Isolation != nil {
		return len(r.Isolation.Runs)
	}
	return len(r.Figures) + len(r.Follow)
}

// with adds or replaces a record. A failed run replaces neither a complete one nor one with more figures.
func (all results) with(r record) results {
	i := slices.IndexFunc(all, func(old record) bool { return old.ID == r.ID })
	if i < 0 {
		return append(all, r)
	}
	if !r.Failed || all[i].Failed && r.size() >= all[i].size() {
		all[i] = r
	}
	return all
}
