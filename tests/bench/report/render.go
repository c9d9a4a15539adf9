package main

import (
	"cmp"
	"embed"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	"github.com/dustin/go-humanize"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

//go:embed *.tmpl
var templates embed.FS

const (
	notMeasured = "not measured"
	readmeBegin = "<!-- begin benchmarks -->\n"
	readmeEnd   = "<!-- end benchmarks -->\n"
)

// page is what the templates see. files collects the generated files, by path below docs.
type page struct {
	results results
	files   map[string]string
}

// generate returns the page, its charts, the targets and the README. It writes nothing.
func generate(docs string, all results) (map[string]string, error) {
	readme, err := os.ReadFile(filepath.Join(docs, readmeFile))
	if err != nil {
		return nil, err
	}
	before, rest, _ := strings.Cut(string(readme), readmeBegin)
	_, after, ok := strings.Cut(rest, readmeEnd)
	if !ok {
		return nil, fmt.Errorf("the README needs the lines %q and %q", readmeBegin, readmeEnd)
	}
	t, err := template.ParseFS(templates, "*.tmpl")
	if err != nil {
		return nil, err
	}
	p := &page{all, map[string]string{}}
	var text, headlines, targets strings.Builder
	if err := cmp.Or(t.ExecuteTemplate(&text, "page.tmpl", p), t.ExecuteTemplate(&headlines, "readme.tmpl", p), t.ExecuteTemplate(&targets, "targets.tmpl", p)); err != nil {
		return nil, err
	}
	p.files[pageFile], p.files[readmeFile] = text.String(), before+readmeBegin+headlines.String()+readmeEnd+after
	p.files[targetsFile] = targets.String()
	return p.files, nil
}

// cell is a column of a row, with its figure.
type cell struct {
	section *section
	row     row
	column
	figure
}

// compareRounds returns the cell of a cost, from the rounds in which both sides have it.
func compareRounds[T any](bases, subjects []T, cost func(T) float64) cell {
	var rounds []figure
	for i := range min(len(bases), len(subjects)) {
		if base, value := cost(bases[i]), cost(subjects[i]); base > 0 && value > 0 {
			rounds = append(rounds, figure{Base: base, Value: value, Ratio: value / base})
		}
	}
	if len(rounds) == 0 {
		return cell{}
	}
	return cell{figure: medians(rounds)}
}

func (c cell) measured() bool { return c.Ratio > 0 }

// loss reports whether the figure is worse than its base, and not a tie.
func (c cell) loss() bool {
	if !c.measured() || c.tie() {
		return false
	}
	if c.higher {
		return c.Ratio < 1
	}
	return c.Ratio > 1
}

func (c cell) plainRatio() string {
	if c.Value == 0 && c.Base > 0 {
		return "0x"
	}
	return ratioText(c.Ratio)
}

// ratio is bold for a loss, and is followed by its spread if it has one. A tie says so.
func (c cell) ratio() string {
	if !c.measured() {
		return notMeasured
	}
	text := c.plainRatio()
	if c.loss() {
		text = "**" + text + "**"
	}
	if c.tie() {
		text += fmt.Sprintf(" (%.2f–%.2f, tie)", c.Lowest, c.Highest)
	} else if c.Highest > 0 {
		text += fmt.Sprintf(" (%.2f–%.2f)", c.Lowest, c.Highest)
	}
	return text
}

func (c cell) amount(v float64) string {
	switch {
	case !c.measured():
		return "-"
	case v < 100:
		return fmt.Sprintf("%.1f%s", v, c.unit)
	}
	return humanize.Comma(int64(math.Round(v))) + c.unit
}

// ratioText renders a ratio, which is 0 if it was not measured.
func ratioText(ratio float64) string {
	switch {
	case ratio == 0:
		return notMeasured
	case ratio >= 10:
		return fmt.Sprintf("%.0fx", ratio)
	}
	return fmt.Sprintf("%.2fx", ratio)
}

// spread renders the extremes of a value over rounds, after a space. It is empty for a single round.
func spread[T any](rounds []T, value func(T) float64, format func(float64) string) string {
	if len(rounds) < 2 {
		return ""
	}
	byValue := func(a, b T) int { return cmp.Compare(value(a), value(b)) }
	lowest, highest := slices.MinFunc(rounds, byValue), slices.MaxFunc(rounds, byValue)
	return fmt.Sprintf(" (%s–%s)", format(value(lowest)), format(value(highest)))
}

func tenths(v float64) string { return fmt.Sprintf("%.1f", v) }

// title says what a cell is outside its table.
func (c cell) title() string {
	if len(c.row.columns) > 1 {
		return fmt.Sprintf("%s: %s (%s)", c.section.title, c.row.label, c.name)
	}
	return c.section.title + ": " + c.row.label
}

// rows returns the cells of a section.
func (p *page) rows(id string) (rows [][]cell) {
	s, figures := sectionNamed(id), p.results.of(id).Figures
	for _, r := range s.rows {
		var cells []cell
		for _, c := range r.columns {
			cells = append(cells, cell{s, r, c, figures[key(r, c)]})
		}
		rows = append(rows, cells)
	}
	return rows
}

// Has reports whether a section has been run.
func (p *page) Has(id string) bool { return p.results.of(id).ID != "" }

// Table renders a section that compares Hawser with etcd.
func (p *page) Table(id string) string { return p.Comparison(id, "etcd", "Hawser") }

// Comparison renders a section's command, figures and caveats, under the given column names.
func (p *page) Comparison(id, base, subject string) string {
	rows := p.rows(id)
	header := []string{"", base, subject, "Ratio"}
	for _, c := range rows[0][1:] {
		header = append(header, c.name)
	}
	text := fmt.Sprintf("`%s`%s\n\n| %s |\n|%s", p.Command(id), p.Notes(id),
		strings.Join(header, " | "), strings.Repeat("---|", len(header)))
	for _, cells := range rows {
		first := cells[0]
		line := []string{first.row.label, first.amount(first.Base), first.amount(first.Value)}
		for _, c := range cells {
			line = append(line, c.ratio())
		}
		line = append(line, make([]string, len(rows[0])-len(cells))...)
		text += "\n| " + strings.Join(line, " | ") + " |"
	}
	return text
}

// Notes follows a section's command. It has the number of runs, and then a paragraph with whatever qualifies the figures.
// It leaves a cold cache to ColdSections.
func (p *page) Notes(id string) string {
	r, text := p.results.of(id), ""
	if r.Runs > 1 {
		text += fmt.Sprintf(" (%d runs)", r.Runs)
	}
	if r.Failed {
		text += "\n\n**The run failed before its end.**"
	}
	caveats := slices.DeleteFunc(slices.Clone(r.Caveats), func(caveat string) bool { return caveat == coldCache })
	if len(caveats) > 0 {
		text += "\n\n" + strings.Join(caveats, " ")
	}
	return text
}

// ColdSections lists the titles of the sections whose servers missed the page cache, or is empty.
func (p *page) ColdSections() string {
	var titles []string
	for _, s := range sections {
		if slices.Contains(p.results.of(s.id).Caveats, coldCache) {
			titles = append(titles, s.title)
		}
	}
	return strings.Join(titles, "; ")
}

// main returns the first record of the build that has measured the most sections.
func (p *page) main() (first record) {
	measured := map[string]int{}
	for _, s := range sections {
		if r := p.results.of(s.id); r.ID != "" {
			measured[r.Version]++
		}
	}
	for _, s := range sections {
		if r := p.results.of(s.id); first.ID == "" || measured[r.Version] > measured[first.Version] {
			first = r
		}
	}
	return first
}

// Build names the measured build and the date, or is empty.
func (p *page) Build() string {
	if r := p.main(); r.ID != "" {
		return fmt.Sprintf("`%s` on %s", r.Version, r.Date)
	}
	return ""
}

// Machine is nil if it is unknown.
func (p *page) Machine() *harness.Machine { return p.main().Machine }

// Gaps names the sections of `make bench` that failed or were not run, in a paragraph. It is empty
// if there are none.
func (p *page) Gaps() string {
	var gaps []string
	for _, s := range sections {
		switch {
		case s.optional:
		case !p.Has(s.id):
			gaps = append(gaps, "`"+s.id+"` was not run")
		case p.results.of(s.id).Failed:
			gaps = append(gaps, "`"+s.id+"` failed")
		}
	}
	if len(gaps) == 0 {
		return ""
	}
	return "\n\n**Some sections are incomplete, so there may be a worse loss:** " + strings.Join(gaps, ", ") + "."
}

// Command is that of a section's last run, or of its next.
func (p *page) Command(id string) string {
	s := sectionNamed(id)
	return cmp.Or(p.results.of(id).Command, s.command(s.args))
}

// Soak renders the outcome of that run.
func (p *page) Soak() string {
	s := p.results.of(soakID).Soak
	text := fmt.Sprintf("`%s`%s\n\n", p.Command(soakID), p.Notes(soakID))
	if s == nil {
		return text + "This is not measured yet."
	}
	restart := notMeasured
	if s.RestartSeconds > 0 {
		restart = fmt.Sprintf("%.2f s", s.RestartSeconds)
	}
	text += "| Errors | Periods not sustained | Peak memory | Restart |\n|---|---|---|---|\n"
	return text + fmt.Sprintf("| %d | %d | %s MiB | %s |", s.Errors, s.Unsustained, whole(s.PeakMiB), restart)
}

// SoakDrift renders the figures that must level off in the soak.
func (p *page) SoakDrift() string {
	s := p.results.of(soakID).Soak
	if s == nil {
		return "This is not measured yet."
	}
	text := "| Median | Middle third | Last third | Ratio |\n|---|---|---|---|"
	for _, q := range drifting {
		c := cell{column: column{quantity: q}, figure: s.Drift[q.name]}
		text += fmt.Sprintf("\n| %s | %s | %s | %s |", c.name, c.amount(c.Base), c.amount(c.Value), c.ratio())
	}
	return text
}

// kubeMoveID is the record whose text has a section of its own.
const kubeMoveID = "kube-follow"

// KubeMove renders the result of moving Kubernetes from etcd.
func (p *page) KubeMove() string { return p.results.of(kubeMoveID).Text }

// OtherRuns renders the other records that are text, as a table.
func (p *page) OtherRuns() string {
	text := "| Run | Result | Command |\n|---|---|---|"
	for _, r := range p.results {
		if r.Text != "" && r.ID != kubeMoveID {
			text += fmt.Sprintf("\n| %s | %s | `%s` |", r.Title, r.Text, r.Command)
		}
	}
	return text
}
