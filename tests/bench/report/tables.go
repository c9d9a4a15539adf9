package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const notMeasured = "not measured"

// results is what the templates see.
type results []harness.Record

// section is a record in a template. That of a section that has not run has no figures.
type section struct{ harness.Record }

// Section returns the results of a section.
func (all results) Section(name string) section {
	if i := slices.IndexFunc(all, func(r harness.Record) bool { return r.Section == name }); i >= 0 {
		return section{all[i]}
	}
	return section{}
}

// Builds renders the table of the builds, dates and machines that the figures come from.
func (all results) Builds() string {
	var origins []string
	names := map[string][]string{}
	for _, r := range all {
		m := r.Machine
		origin := fmt.Sprintf("`%s` | %s | %d cores (%s), %.0f GiB of memory, %s", r.Build, r.Date, m.Cores, m.CPU, m.MemoryGiB, m.FileSystem)
		if m.SyncMillis > 0 {
			origin += fmt.Sprintf(" where a synced write takes %.1f ms", m.SyncMillis)
		}
		if names[origin] == nil {
			origins = append(origins, origin)
		}
		names[origin] = append(names[origin], r.Section)
	}
	text := "| Sections | Build | Recorded | Machine |\n|---|---|---|---|"
	for _, origin := range origins {
		text += fmt.Sprintf("\n| %s | %s |", strings.Join(names[origin], ", "), origin)
	}
	return text
}

// BuildsOf names the builds of some sections, each once.
func (all results) BuildsOf(names ...string) string {
	var builds []string
	for _, name := range names {
		if build := "`" + all.Section(name).Build + "`"; !slices.Contains(builds, build) {
			builds = append(builds, build)
		}
	}
	return strings.Join(builds, " and ")
}

// cell is a figure in one column.
type cell struct {
	harness.Cell
	unit harness.Unit
}

func cellOf(f harness.Figure, column string) cell { return cell{f.Cells[column], f.Unit} }

// Cell returns a figure in a column. A section that has run must know the figure, so that a renamed one is noticed.
func (s section) Cell(name, column string) (cell, error) {
	if i := slices.IndexFunc(s.Figures, func(f harness.Figure) bool { return f.Name == name }); i >= 0 {
		return cellOf(s.Figures[i], column), nil
	}
	if len(s.Figures) == 0 {
		return cell{}, nil
	}
	return cell{}, fmt.Errorf("the section %s has no figure %q", s.Section, name)
}

// Has reports whether some figure has a column.
func (s section) Has(column string) bool {
	return slices.ContainsFunc(s.Figures, func(f harness.Figure) bool { return f.Cells[column] != harness.Cell{} })
}

// Amount renders the median with its unit.
func (c cell) Amount() string {
	if !c.Value.Known() {
		return notMeasured
	}
	return harness.Spread{Median: c.Value.Median}.Text(c.unit)
}

// tie reports whether the rounds disagree on which side is better.
func (c cell) tie() bool {
	lowest, _, highest := c.Ratio.Numbers()
	return lowest <= 1 && 1 <= highest
}

// loss reports whether every round is worse than the base.
func (c cell) loss() bool {
	_, ratio, _ := c.Ratio.Numbers()
	return c.Ratio.Known() && !c.tie() && (ratio < 1) == c.unit.MoreIsBetter()
}

// Relative renders the ratio, in bold for a loss, and then its spread. A tie says so.
func (c cell) Relative() string {
	if !c.Ratio.Known() {
		return notMeasured
	}
	text := boldIf(c.loss(), c.Ratio.Median.String()+"x")
	switch {
	case c.Ratio.Lowest == "":
		return text
	case c.tie():
		return fmt.Sprintf("%s (%s–%s, tie)", text, c.Ratio.Lowest, c.Ratio.Highest)
	}
	return fmt.Sprintf("%s (%s–%s)", text, c.Ratio.Lowest, c.Ratio.Highest)
}

// beside renders the value with its spread. Without a ratio, it is bold if every round is worse than every round of the base.
func (c cell) beside(base cell) string {
	if !c.Value.Known() {
		return "-"
	}
	lowest, _, highest := c.Value.Numbers()
	baseLowest, _, baseHighest := base.Value.Numbers()
	worse := lowest > baseHighest
	if c.unit.MoreIsBetter() {
		worse = highest < baseLowest
	}
	return boldIf(worse && base.Value.Known() && !c.Ratio.Known(), c.Value.Text(c.unit))
}

func boldIf(bold bool, text string) string {
	if bold {
		return "**" + text + "**"
	}
	return text
}

// Table is Rows, followed by whatever qualifies the figures.
func (s section) Table(columns ...string) string {
	notes := s.Notes
	if s.Rounds == 1 {
		notes = slices.Concat([]string{"These figures are from one run."}, notes)
	}
	return strings.TrimSpace(s.Rows(columns...) + "\n\n" + strings.Join(notes, " "))
}

// Rows renders the figures of some columns, of which the first is the base. If there is one other, its ratios get a column of their own.
func (s section) Rows(columns ...string) string {
	if len(s.Figures) == 0 {
		return "This is " + notMeasured + "."
	}
	ratiosApart := len(columns) == 2 && slices.ContainsFunc(s.Figures, func(f harness.Figure) bool { return f.Cells[columns[1]].Ratio.Known() })
	header := slices.Concat([]string{""}, columns)
	if ratiosApart {
		header = append(header, "Ratio")
	}
	text := "| " + strings.Join(header, " | ") + " |\n|" + strings.Repeat("---|", len(header))
	for _, f := range s.Figures {
		ofOtherColumns := len(f.Cells) > 0 && !slices.ContainsFunc(columns, func(column string) bool { return f.Cells[column] != harness.Cell{} })
		if !ofOtherColumns {
			text += "\n| " + strings.Join(row(f, columns, ratiosApart), " | ") + " |"
		}
	}
	return text
}

func row(f harness.Figure, columns []string, ratiosApart bool) []string {
	texts := []string{f.Name}
	for i, column := range columns {
		c := cellOf(f, column)
		value := c.beside(cellOf(f, columns[0]))
		switch {
		case !c.Ratio.Known() && ratiosApart && i > 0:
			texts = append(texts, value, "")
		case !c.Ratio.Known():
			texts = append(texts, value)
		case ratiosApart:
			texts = append(texts, value, c.Relative())
		case c.Value.Known():
			texts = append(texts, value+"; "+c.Relative())
		default:
			texts = append(texts, c.Relative())
		}
	}
	return texts
}

// Headline renders a figure as the last three cells of a row: etcd's, that of a column, and their ratio.
func (s section) Headline(name, column string) (string, error) {
	base, err := s.Cell(name, harness.Etcd)
	if err != nil {
		return "", err
	}
	c, err := s.Cell(name, column)
	return base.Amount() + " | " + c.Amount() + " | " + c.Relative(), err
}

// Gain renders the least and the greatest factor between two columns, over all figures that have a ratio.
func (s section) Gain(from, to string) string {
	var factors []float64
	for _, f := range s.Figures {
		if !f.Cells[from].Ratio.Known() {
			continue
		}
		_, before, _ := f.Cells[from].Ratio.Numbers()
		_, after, _ := f.Cells[to].Ratio.Numbers()
		factors = append(factors, after/before)
	}
	if len(factors) == 0 {
		return notMeasured
	}
	return fmt.Sprintf("%.1f to %.1f", slices.Min(factors), slices.Max(factors))
}

// RelativeTo returns a cell whose ratio refers to another column than the section's base.
func (s section) RelativeTo(name, column, base string) (cell, error) {
	from, err := s.Cell(name, base)
	if err != nil {
		return cell{}, err
	}
	c, err := s.Cell(name, column)
	c.Ratio = harness.Spread{}
	if c.Value.Known() && from.Value.Known() {
		_, value, _ := c.Value.Numbers()
		_, baseValue, _ := from.Value.Numbers()
		c.Ratio = harness.SpreadOf([]float64{value / baseValue})
	}
	return c, err
}

// AtLeast renders a lower bound on the ratio, and the verdict, as two cells.
func (c cell) AtLeast(bound float64) string {
	_, ratio, _ := c.Ratio.Numbers()
	return fmt.Sprintf("≥ %gx | %s", bound, verdict(c.Ratio, ratio >= bound))
}

// AtMost is AtLeast for an upper bound.
func (c cell) AtMost(bound float64) string {
	_, ratio, _ := c.Ratio.Numbers()
	return fmt.Sprintf("≤ %gx | %s", bound, verdict(c.Ratio, ratio <= bound))
}

// UpTo is AtMost for the value itself.
func (c cell) UpTo(bound float64) string {
	_, value, _ := c.Value.Numbers()
	return fmt.Sprintf("≤ %g%s | %s", bound, c.unit, verdict(c.Value, value <= bound))
}

func verdict(of harness.Spread, met bool) string {
	switch {
	case !of.Known():
		return notMeasured
	case met:
		return "met"
	}
	return "missed"
}
