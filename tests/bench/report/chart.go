package main

import (
	"fmt"
	"html"
	"math"
	"strings"
)

// The chart's layout, in pixels.
const (
	chartWidth = 900
	plotLeft   = 440
	plotWidth  = 290
	lineHeight = 18
	rowHeight  = 22

	winColor, lossColor, tieColor = "#0072b2", "#d55e00", "#999"
)

// advantage is how many times better than its base a figure is, so it is above 1 for a rate
// that is higher and for a cost that is lower.
func (c cell) advantage() float64 {
	if c.higher {
		return c.Ratio
	}
	return 1 / c.Ratio
}

// Chart draws the first figure of each row of some sections, and returns a paragraph with the
// image. It returns nothing if none is measured. The picture is complete without its page: it
// has the lines of conditions, the machine, and etcd's figure beside each ratio.
func (p *page) Chart(name, title, conditions string, ids ...string) string {
	var cells []cell
	low, high := 0.5, 2.0
	for _, id := range ids {
		for _, row := range p.rows(id) {
			if c := row[0]; c.measured() {
				cells = append(cells, c)
				low, high = min(low, c.advantage()), max(high, c.advantage())
			}
		}
	}
	if len(cells) == 0 {
		return ""
	}
	// The scale is logarithmic, so that a half and a double are as far from etcd.
	x := func(advantage float64) int {
		return plotLeft + int(math.Round(plotWidth*math.Log(advantage/low)/math.Log(high/low)))
	}
	heading := append(strings.Split(conditions, "\n"), p.origins(ids)...)
	heading = append(heading, "Each bar is the median of three rounds, on a log scale. Wins are blue, losses orange and ties grey.")
	top := (len(heading) + 3) * lineHeight
	bottom := top + len(cells)*rowHeight
	var b strings.Builder
	text := func(x, y int, anchor, content string) {
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="%s">%s</text>`+"\n", x, y, anchor, html.EscapeString(content))
	}
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="13">`+"\n", chartWidth, bottom+30)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	fmt.Fprintf(&b, `<text x="20" y="22" font-weight="bold">%s</text>`+"\n", html.EscapeString(title))
	for i, line := range heading {
		text(20, 22+(i+1)*lineHeight, "start", line)
	}
	for i, c := range cells {
		y, color, label := top+i*rowHeight, winColor, c.row.label
		if c.loss() {
			color = lossColor
		} else if c.tie() {
			color = tieColor
		}
		if len(ids) > 1 {
			label = c.section.title + ": " + label
		}
		left, right := min(x(1), x(c.advantage())), max(x(1), x(c.advantage()))
		text(plotLeft-12, y+12, "end", label)
		fmt.Fprintf(&b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/>`+"\n", left, y, right-left, rowHeight-6, color)
		text(right+6, y+12, "start", c.plainRatio()+" etcd's "+c.amount(c.Base))
	}
	fmt.Fprintf(&b, `<path d="M%d %dV%d" stroke="#555"/>`+"\n", x(1), top-6, bottom+20)
	text(x(1)-8, bottom+16, "end", "← etcd is better")
	text(x(1)+8, bottom+16, "start", "Hawser is better →")
	file := "benchmarks/" + name + ".svg"
	p.files[file] = b.String() + "</svg>\n"
	return fmt.Sprintf("\n\n![%s](../%s)", title, file)
}
