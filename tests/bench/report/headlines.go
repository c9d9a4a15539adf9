package main

import (
	"fmt"
	"slices"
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
		return "None among the measured figures | - | -"
	}
	return worst.title() + " | " + p.headline(worst.section.id, worst)
}
