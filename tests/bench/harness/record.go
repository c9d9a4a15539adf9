package harness

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/dustin/go-humanize"
)

// Record is the last run of a section, as results.json has it.
type Record struct {
	Section string `json:"section"`
	Build   string `json:"build"`
	Date    string `json:"date"`
	Command string `json:"command"`
	// Digest identifies the binary and the sizes. A run does not repeat a section that has its digest.
	Digest  string  `json:"digest,omitempty"`
	Machine Machine `json:"machine"`
	// Seconds is the time of the whole section, and Stolen the part of the CPU that the host took meanwhile.
	Seconds float64 `json:"seconds,omitempty"`
	Stolen  float64 `json:"stolen,omitempty"`
	// Rounds and LoadSeconds are the section's Sizes.Rounds and Sizes.Time.
	Rounds      int     `json:"rounds"`
	LoadSeconds float64 `json:"loadSeconds,omitempty"`
	// Notes are sentences that qualify the figures.
	Notes   []string `json:"notes,omitempty"`
	Figures []Figure `json:"figures"`
}

// Figure is a row of a table, with a cell for each column in which it was measured.
type Figure struct {
	Name  string          `json:"name"`
	Unit  Unit            `json:"unit,omitempty"`
	Cells map[string]Cell `json:"cells"`
}

// Unit is the text that follows a number.
type Unit string

// The units of the figures.
const (
	PerSecond Unit = "/s"
	Micros    Unit = " µs"
	Millis    Unit = " ms"
	Seconds   Unit = " s"
	KB        Unit = " KB"
	MB        Unit = " MB"
	MiB       Unit = " MiB"
)

// MoreIsBetter holds for rates. All other figures are costs.
func (u Unit) MoreIsBetter() bool { return strings.HasSuffix(string(u), string(PerSecond)) }

// Cell is a figure of one cluster. Ratio sums up its ratios to the base within each round, because the
// machine's speed drifts between rounds.
type Cell struct {
	Value Spread `json:"value,omitzero"`
	Ratio Spread `json:"ratio,omitzero"`
}

// Spread is a median, with the extremes if there were several rounds. The numbers have the digits that are published.
type Spread struct {
	Median  json.Number `json:"median"`
	Lowest  json.Number `json:"lowest,omitempty"`
	Highest json.Number `json:"highest,omitempty"`
}

// SpreadOf sums up the values of one or more rounds.
func SpreadOf(values []float64) Spread {
	s := Spread{Median: rounded(Median(values))}
	if len(values) > 1 {
		s.Lowest = rounded(slices.Min(values))
		s.Highest = rounded(slices.Max(values))
	}
	return s
}

// Known reports whether it was measured.
func (s Spread) Known() bool { return s.Median != "" }

// Numbers returns the median between the extremes. After a single round, all three are the same, and without one they are 0.
func (s Spread) Numbers() (lowest, median, highest float64) {
	number := func(text json.Number) float64 {
		v, _ := cmp.Or(text, s.Median).Float64() // Only an empty one is no number.
		return v
	}
	return number(s.Lowest), number(s.Median), number(s.Highest)
}

// Text renders the median with its unit, and then the extremes in parentheses.
func (s Spread) Text(unit Unit) string {
	text := grouped(s.Median) + string(unit)
	if s.Lowest == "" {
		return text
	}
	return fmt.Sprintf("%s (%s–%s)", text, grouped(s.Lowest), grouped(s.Highest))
}

// grouped puts commas between the thousands of a whole number.
func grouped(n json.Number) string {
	if whole, err := n.Int64(); err == nil {
		return humanize.Comma(whole)
	}
	return n.String()
}

// rounded keeps three digits, but all before the point and at most two after it.
func rounded(v float64) json.Number {
	decimals := 2
	switch {
	case v >= 100:
		decimals = 0
	case v >= 10:
		decimals = 1
	}
	return json.Number(strconv.FormatFloat(v, 'f', decimals, 64))
}

// summary is a way to sum up the rounds of a figure.
type summary int

const (
	compared summary = iota
	median
	total
)

// series has the values of a figure in each round, by column.
type series struct {
	name    string
	unit    Unit
	summary summary
	rounds  map[string][]float64
}

// Recorder gathers the figures of a run. Each call adds one round of a figure, and prints it.
type Recorder struct {
	mu     sync.Mutex
	series []*series
	notes  []string
}

// Compare records a value that is published with its ratio to the base.
func (r *Recorder) Compare(column, name string, value float64, unit Unit) {
	r.add(column, series{name: name, unit: unit, summary: compared}, value)
}

// Show records a value that is published with its spread, and without a ratio.
func (r *Recorder) Show(column, name string, value float64, unit Unit) {
	r.add(column, series{name: name, unit: unit, summary: median}, value)
}

// Count records failures. They are added up over the rounds, because a median would hide some.
func (r *Recorder) Count(column, name string, n int) {
	r.add(column, series{name: name, summary: total}, float64(n))
}

func (r *Recorder) add(column string, figure series, value float64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.find(figure.name)
	if s == nil {
		figure.rounds = map[string][]float64{}
		s = &figure
		r.series = append(r.series, s)
	}
	s.rounds[column] = append(s.rounds[column], value)
	Say("%-14s %s: %s%s", column, s.name, rounded(value), s.unit)
}

func (r *Recorder) find(name string) *series {
	if i := slices.IndexFunc(r.series, func(s *series) bool { return s.name == name }); i >= 0 {
		return r.series[i]
	}
	return nil
}

// Note records a sentence that is published with the figures, once.
func (r *Recorder) Note(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if note := fmt.Sprintf(format, args...); !slices.Contains(r.notes, note) {
		r.notes = append(r.notes, note)
		Say("%s", note)
	}
}

// Values returns a figure's value in each round, when the run has ended.
func (r *Recorder) Values(column, name string) ([]float64, Unit) {
	if s := r.find(name); s != nil {
		return s.rounds[column], s.unit
	}
	return nil, ""
}

// Summary returns the figures with their ratios to the column base, and the notes, when the run has ended.
func (r *Recorder) Summary(base string) (figures []Figure, notes []string) {
	for _, s := range r.series {
		f := Figure{Name: s.name, Unit: s.unit, Cells: map[string]Cell{}}
		for column := range s.rounds {
			f.Cells[column] = s.cell(column, base)
		}
		figures = append(figures, f)
	}
	return figures, r.notes
}

func (s *series) cell(column, base string) Cell {
	values := s.rounds[column]
	switch s.summary {
	case total:
		var sum int
		for _, n := range values {
			sum += int(n)
		}
		return Cell{Value: Spread{Median: json.Number(strconv.Itoa(sum))}}
	case median:
		return Cell{Value: SpreadOf(values)}
	}
	cell := Cell{Value: Spread{Median: rounded(Median(values))}}
	bases := s.rounds[base]
	if column == base || len(bases) != len(values) || slices.Contains(bases, 0) {
		return cell
	}
	ratios := make([]float64, len(values))
	for round, value := range values {
		ratios[round] = value / bases[round]
	}
	cell.Ratio = SpreadOf(ratios)
	return cell
}
