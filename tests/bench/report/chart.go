package main

import (
	"fmt"
	"html"
	"math"
	"strings"
)

// The chart's layout, in pixels.
const (
	chartWidth = 800
	plotLeft   = 420
	plotWidth  = 310
	plotTop    = 44
	rowHeight  = 22

	winColor, lossColor, tieColor = "#0072b2", "#d55e00", "#999"
)

// Chart draws the first figure of each row of some sections, and returns a paragraph with the
// image. It returns nothing if none is measured.
func (p *page) Chart(name, title string, ids ...string) string {
	var cells []cell
	low, high := 0.5, 2.0
	for _, id := range ids {
		for _, row := range p.rows(id) {
			if c := row[0]; c.measured() {
				cells, low, high = append(cells, c), min(low, c.Ratio), max(high, c.Ratio)
			}
		}
	}
	if len(cells) == 0 {
		return ""
	}
	// The scale is logarithmic, so that a half and a double are as far from etcd.
	x := func(ratio float64) int {
		return plotLeft + int(math.Round(plotWidth*math.Log(ratio/low)/math.Log(high/low)))
	}
	bottom := plotTop + len(cells)*rowHeight
	var b strings.Builder
	text := func(x, y int, anchor, content string) {
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="%s">%s</text>`+"\n", x, y, anchor, html.EscapeString(content))
	}
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="13">`+"\n", chartWidth, bottom+26)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	text(chartWidth/2, 22, "middle", title+" (log scale; losses in orange, ties in grey)")
	for i, c := range cells {
		y, color, label := plotTop+i*rowHeight, winColor, c.row.label
		if c.loss() {
			color = lossColor
		} else if c.tie() {
			color = tieColor
		}
		if len(ids) > 1 {
			label = c.section.title + ": " + label
		}
		left, right := min(x(1), x(c.Ratio)), max(x(1), x(c.Ratio))
		text(plotLeft-12, y+12, "end", label)
		fmt.Fprintf(&b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/>`+"\n", left, y, right-left, rowHeight-6, color)
		text(right+6, y+12, "start", c.plainRatio())
	}
	fmt.Fprintf(&b, `<path d="M%d %dV%d" stroke="#555"/>`+"\n", x(1), plotTop-6, bottom)
	text(x(1), bottom+16, "middle", "etcd (1x)")
	file := "benchmarks/" + name + ".svg"
	p.files[file] = b.String() + "</svg>\n"
	return fmt.Sprintf("\n\n![%s](../%s)", title, file)
}
