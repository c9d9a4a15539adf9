package main

import (
	"fmt"
	"html"
	"strings"
)

// replaceSection replaces what stands between the begin and end comments of a set.
func replaceSection(page, id, section string) (string, error) {
	begin, end := "<!-- begin "+id+" -->\n", "<!-- end "+id+" -->\n"
	before, rest, _ := strings.Cut(page, begin)
	_, after, ok := strings.Cut(rest, end)
	if !ok {
		return "", fmt.Errorf("%s: add the lines %q and %q where the table belongs", pageFile, begin, end)
	}
	return before + begin + "\n" + section + "\n" + end + after, nil
}

// table renders a set as Markdown, with losses in bold.
func table(s resultSet) string {
	var b strings.Builder
	b.WriteString("| Workload | etcd, per second |")
	for _, t := range s.Targets {
		fmt.Fprintf(&b, " Throughput, %[1]s | CPU, %[1]s |", t.Label)
	}
	b.WriteString("\n|" + strings.Repeat("---|", 2+2*len(s.Targets)) + "\n")
	for _, r := range s.Rows {
		fmt.Fprintf(&b, "| %s | %s |", r.Label, formatCount(r.EtcdPerSecond))
		for _, v := range r.Ratios {
			fmt.Fprintf(&b, " %s | %s |", formatRatio(v.Rate, v.Rate < 1), formatRatio(v.CPU, v.CPU > 1))
		}
		b.WriteString("\n")
	}
	return b.String()
}

func formatRatio(v float64, loss bool) string {
	text := fmt.Sprintf("%.2fx", v)
	if v >= 10 {
		text = fmt.Sprintf("%.0fx", v)
	}
	switch {
	case v == 0:
		return "-"
	case loss:
		return "**" + text + "**"
	}
	return text
}

func formatCount(v float64) string {
	if v == 0 {
		return "-"
	}
	text := fmt.Sprintf("%.0f", v)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// The chart's layout, in pixels.
const (
	chartWidth = 720
	plotLeft   = 170
	plotWidth  = 490
	plotTop    = 64
	barHeight  = 16
	rowGap     = 12
)

var barColors = []string{"#0072b2", "#e69f00", "#009e73", "#cc79a7"}

// chart renders a set's throughput as an SVG bar chart, with etcd as a line at 1x.
func chart(s resultSet) string {
	largest := 1.0
	for _, r := range s.Rows {
		for _, v := range r.Ratios {
			largest = max(largest, v.Rate)
		}
	}
	scale := plotWidth / largest
	rowHeight := len(s.Targets)*barHeight + rowGap
	bottom := plotTop + len(s.Rows)*rowHeight
	etcdX := plotLeft + int(scale)

	var b strings.Builder
	text := func(x, y int, attributes, content string) {
		fmt.Fprintf(&b, `<text x="%d" y="%d"%s>%s</text>`+"\n", x, y, attributes, html.EscapeString(content))
	}
	bar := func(x, y, width, target int) {
		fmt.Fprintf(&b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/>`+"\n",
			x, y, width, barHeight-2, barColors[target%len(barColors)])
	}
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="13">`+"\n",
		chartWidth, bottom+26)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	text(plotLeft, 22, ` font-weight="bold"`, s.Title+": throughput relative to etcd")
	for i, t := range s.Targets {
		bar(plotLeft+i*120, 34, barHeight-2, i)
		text(plotLeft+i*120+20, 46, "", t.Label)
	}
	fmt.Fprintf(&b, `<path d="M%d %dV%d" stroke="#555" stroke-dasharray="4 3"/>`+"\n", etcdX, plotTop-6, bottom)
	text(etcdX, bottom+16, ` text-anchor="middle"`, "etcd (1x)")
	for i, r := range s.Rows {
		top := plotTop + i*rowHeight
		text(plotLeft-10, top+(rowHeight-rowGap)/2+4, ` text-anchor="end"`, r.Label)
		for j, v := range r.Ratios {
			y, width := top+j*barHeight, int(v.Rate*scale)
			bar(plotLeft, y, width, j)
			// Labels of losses go right of etcd's line, which would otherwise cross them.
			text(max(plotLeft+width, etcdX)+6, y+12, "", formatRatio(v.Rate, false))
		}
	}
	b.WriteString("</svg>\n")
	return b.String()
}
