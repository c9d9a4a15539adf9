package report

import (
	"fmt"
	"html"
	"math"
	"strings"

	"github.com/hawser-kv/hawser/tests/bench/harness"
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
	_, ratio, _ := c.Ratio.Numbers()
	ratio = max(ratio, 0.01) // A logarithmic scale has no 0.
	if c.unit.MoreIsBetter() {
		return ratio
	}
	return 1 / ratio
}

// bar is a figure of Hawser beside etcd's.
type bar struct {
	name         string
	hawser, etcd cell
}

func barOf(name string, f harness.Figure, column string) bar {
	return bar{name, cellOf(f, column), cellOf(f, harness.Etcd)}
}

// kubernetesChart draws the ratios of the Kubernetes workload.
func kubernetesChart(s section) string {
	var bars []bar
	for _, f := range s.Figures {
		bars = append(bars, barOf(f.Name, f, harness.Hawser))
	}
	return chart("Kubernetes workload, relative to etcd 3.7.3", bars,
		"Three members, 2 ms apart, store 500 MB of pods for three imitated apiservers.",
		"All rows but the first are measured at 500 writes a second.",
		"CPU, bytes, disk space and memory are summed over the members.",
		fmt.Sprintf("Build %s. All servers and clients shared %d cores of %s.", s.Build, s.Machine.Cores, s.Machine.CPU),
		"Each bar is the median of three rounds, on a log scale. Wins are blue, losses orange and ties grey.",
	)
}

// overviewRows are the rates of the README's plot. A row without a figure's name stands for all rates of its section.
var overviewRows = []struct{ label, section, column, figure string }{
	{"1.5 million values of 100 B", "work-small-values", harness.Hawser, ""},
	{"150,000 values of 4 KB", "work-large-values", harness.Hawser, ""},
	{"20 million values of 100 B", "work-twenty-million", harness.Hawser, ""},
	{"Nine members, 4 GiB", "capped-cpu", "9 members", "Puts of 256 B"},
	{"Nine members, 4 GiB", "capped-cpu", "9 members", "Gets"},
	{"Nine members, 4 GiB", "capped-cpu", "9 members", "Transactions of two small puts"},
	{"Three members, 20,000 keys", "transactions", harness.Hawser, "Transactions over two ranges"},
	{"Three members, 20,000 keys in 64 ranges", "small-puts", "64 ranges", "16 clients: puts"},
}

// overviewChart draws the rates of large stores and of more members, beside those of a small store.
func overviewChart(all results) string {
	var bars []bar
	for _, row := range overviewRows {
		for _, f := range all.Section(row.section).Figures {
			if f.Name == row.figure || row.figure == "" && f.Unit.MoreIsBetter() {
				bars = append(bars, barOf(row.label+": "+strings.ToLower(f.Name[:1])+f.Name[1:], f, row.column))
			}
		}
	}
	machine := all.Section("work-small-values").Machine
	return chart("Rates, relative to etcd 3.7.3", bars,
		"A row that names no members has one of each system.",
		"Nine members are compared with three of etcd, and each member has 9% of a core.",
		fmt.Sprintf("All servers and clients shared %d cores of %s.", machine.Cores, machine.CPU),
		"The scale is logarithmic. Wins are blue, losses orange and ties grey.",
	)
}

// chart draws ratios. The picture is complete without its page: its heading has the conditions and the machine, and
// etcd's figure stands beside each ratio.
func chart(title string, bars []bar, heading ...string) string {
	low, high := 0.5, 2.0
	for _, row := range bars {
		advantage := row.hawser.advantage()
		low, high = min(low, advantage), max(high, advantage)
	}
	// The scale is logarithmic, so that a half and a double are as far from etcd.
	x := func(advantage float64) int {
		return plotLeft + int(math.Round(plotWidth*math.Log(advantage/low)/math.Log(high/low)))
	}
	top := (len(heading) + 3) * lineHeight
	bottom := top + len(bars)*rowHeight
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
	for i, row := range bars {
		c := row.hawser
		y, color := top+i*rowHeight, winColor
		if c.loss() {
			color = lossColor
		} else if c.tie() {
			color = tieColor
		}
		left, right := min(x(1), x(c.advantage())), max(x(1), x(c.advantage()))
		text(plotLeft-12, y+12, "end", row.name)
		fmt.Fprintf(&b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/>`+"\n", left, y, right-left, rowHeight-6, color)
		text(right+6, y+12, "start", c.Ratio.Median.String()+"x (etcd: "+row.etcd.Amount()+")")
	}
	fmt.Fprintf(&b, `<path d="M%d %dV%d" stroke="#555"/>`+"\n", x(1), top-6, bottom+20)
	text(x(1)-8, bottom+16, "end", "← etcd is better")
	text(x(1)+8, bottom+16, "start", "Hawser is better →")
	return b.String() + "</svg>\n"
}
