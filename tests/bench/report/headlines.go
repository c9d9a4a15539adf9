package main

// headline renders the README's columns for a figure of a section: etcd, and Hawser with any spread.
func (p *page) headline(id string, c cell) string {
	if !c.measured() {
		return "- | " + notMeasured
	}
	value := c.amount(c.Value)
	if c.loss() {
		value = "**" + value + "**"
	}
	if c.Highest > 0 { // The two medians can be from different rounds.
		value += ", by round " + c.ratio()
	}
	return c.amount(c.Base) + " | " + value + p.OtherBuild(id)
}

// Headline renders a row's first figure.
func (p *page) Headline(id string, row int) string { return p.headline(id, p.rows(id)[row][0]) }

// QuietClient renders the p99 beside the bulk writers.
func (p *page) QuietClient() string {
	runs := p.results.of(isolationID).Isolation
	return p.headline(isolationID, runs.p99("bulk"))
}
