package main

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// headline renders the README's columns for a figure of a section: etcd and Hawser.
func (p *page) headline(id string, c cell) string {
	if !c.measured() {
		return "- | " + notMeasured
	}
	value := c.amount(c.Value)
	if c.disadvantage() > 1 {
		value = "**" + value + "**"
	}
	return c.amount(c.Base) + " | " + value + p.OtherBuild(id)
}

// Headline renders a row's first figure.
func (p *page) Headline(id string, row int) string { return p.headline(id, p.rows(id)[row][0]) }

// ScaleOut renders the load of the busiest node among three members and among six.
func (p *page) ScaleOut() string {
	const id = "six-members"
	c := p.rows(id)[0][0]
	return fmt.Sprintf("%s | %s, then %s%s", notMeasured, c.amount(c.Base), c.amount(c.Value), p.OtherBuild(id))
}

// QuietClient renders the p99 beside the bulk writers.
func (p *page) QuietClient() string {
	runs := p.results.of(isolationID).Isolation
	return p.headline(isolationID, cell{
		column: column{quantity: p99},
		figure: figure{runs.of("bulk", "etcd").P99Millis, runs.of("bulk", "hawser").P99Millis, runs.p99Ratio("bulk")},
	})
}

// BulkWriters renders the throughput of the quiet client's neighbours.
func (p *page) BulkWriters() string {
	megabytes := func(target string) float64 {
		run := p.results.of(isolationID).Isolation.of("bulk", target)
		if len(run.Loads) == 0 {
			return 0
		}
		return divide(run.Loads[0].Bytes/1e6, run.Seconds)
	}
	base, value := megabytes("etcd"), megabytes("hawser")
	return p.headline(isolationID, cell{
		column: column{quantity: quantity{unit: " MB/s", higher: true}},
		figure: figure{base, value, divide(value, base)},
	})
}

// againstEtcd is false for a section that compares Hawser with itself.
func (s *section) againstEtcd() bool { return strings.HasPrefix(s.base, "etcd") }

// OtherLosses renders a line of the table for each loss of a section outside the quoted rows.
func (p *page) OtherLosses(id string, quoted ...int) (lines string) {
	for i, cells := range p.rows(id) {
		c := cells[0]
		if c.disadvantage() <= 1 || slices.Contains(quoted, i) {
			continue
		}
		columns := p.headline(id, c)
		if !c.section.againstEtcd() {
			columns = notMeasured + " | " + strings.Replace(columns, " | ", ", then ", 1)
		}
		lines += fmt.Sprintf("\n| That run: %s | %s |", c.row.label, columns)
	}
	return lines
}

// lossInText matches a sentence of another run up to a loss, such as "Writes pause for **1.2 s** (etcd: 0.1 s)".
var lossInText = regexp.MustCompile(`((?:[^.]|\.\d)*?) \*\*(([\d.]+) (\S+))\*\* \((?:etcd: )?(([\d.]+) ([^\s,)]+))`)

// WorstLoss names and renders the figure in which Hawser is furthest behind etcd, among the page's
// comparisons and the other runs that give both figures in one unit.
func (p *page) WorstLoss() string {
	worst, text := 1.0, "None among the measured figures | - | -"
	for _, s := range sections {
		for _, c := range slices.Concat(p.rows(s.id)...) {
			if s.againstEtcd() && c.disadvantage() > worst {
				worst, text = c.disadvantage(), c.title()+" | "+p.headline(s.id, c)
			}
		}
	}
	for _, r := range p.OtherRuns() {
		for _, m := range lossInText.FindAllStringSubmatch(r.Text, -1) {
			value, _ := strconv.ParseFloat(m[3], 64) // 0 is no loss
			base, _ := strconv.ParseFloat(m[6], 64)
			if loss := max(divide(value, base), divide(base, value)); m[4] == m[7] && loss > worst {
				worst = loss
				text = fmt.Sprintf("%s: %s | %s | **%s**%s", r.Title, strings.TrimSpace(m[1]), m[5], m[2], p.OtherBuild(r.ID))
			}
		}
	}
	return text
}
