package main

import (
	"fmt"
	"slices"
)

// headline renders the README's columns for a figure of a section: etcd, Hawser and the build.
func (p *page) headline(id string, c cell) string {
	if !c.measured() {
		return "- | " + notMeasured + " | -"
	}
	value := c.amount(c.Value)
	if c.disadvantage() > 1 {
		value = "**" + value + "**"
	}
	return fmt.Sprintf("%s | %s | %s", c.amount(c.Base), value, p.results.of(id).Version)
}

// Headline renders a row's first figure.
func (p *page) Headline(id string, row int) string { return p.headline(id, p.rows(id)[row][0]) }

// QuietClient renders the p99 beside the bulk writers.
func (p *page) QuietClient() string {
	runs := p.results.of(isolationID).Isolation
	return p.headline(isolationID, cell{
		column: column{quantity: p99},
		figure: figure{runs.of("bulk", "etcd").P99Millis, runs.of("bulk", "hawser").P99Millis, runs.p99Ratio("bulk")},
	})
}

// WorstLoss names and renders the figure in which Hawser is furthest behind etcd in `make bench`.
func (p *page) WorstLoss() string {
	var worst cell
	for _, s := range sections {
		for _, c := range slices.Concat(p.rows(s.id)...) {
			if !s.optional && c.disadvantage() > worst.disadvantage() {
				worst = c
			}
		}
	}
	if worst.disadvantage() <= 1 {
		return "None among the measured figures | - | - | -"
	}
	return worst.title() + " | " + p.headline(worst.section.id, worst)
}
