package main

// headline renders the README's columns for a figure of a section: etcd, Hawser, and their ratio with any spread.
func (p *page) headline(id string, c cell) string {
	return c.amount(c.Base) + " | " + c.amount(c.Value) + " | " + c.ratio() + p.OtherBuild(id)
}

// Headline renders a row's first figure.
func (p *page) Headline(id string, row int) string { return p.headline(id, p.rows(id)[row][0]) }

// HeadlineCPU renders the second figure of a row that has the columns of load.
func (p *page) HeadlineCPU(id string, row int) string { return p.headline(id, p.rows(id)[row][1]) }
