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

// chart draws the ratios of the Kubernetes workload. The picture is complete without its page: it
// has the conditions, the machine, and etcd's figure beside each ratio.
func chart(s section) string {
	const title = "Kubernetes workload, relative to etcd 3.7.3"
	low, high := 0.5, 2.0
	for _, f := range s.Figures {
		advantage := cellOf(f, harness.Hawser).advantage()
		low, high = min(low, advantage), max(high, advantage)
	}
	// The scale is logarithmic, so that a half and a double are as far from etcd.
	x := func(advantage float64) int {
		return plotLeft + int(math.Round(plotWidth*math.Log(advantage/low)/math.Log(high/low)))
	}
	heading := []string{
		"Three members, 2 ms apart, store 500 MB of pods for three imitated apiservers.",
		"All rows but the first are measured at 500 writes a second.",
		"CPU, bytes, disk space and memory are summed over the members.",
		fmt.Sprintf("Build %s. All servers and clients shared %d cores of %s.", s.Build, s.Machine.Cores, s.Machine.CPU),
		"Each bar is the median of three rounds, on a log scale. Wins are blue, losses orange and ties grey.",
	}
	top := (len(heading) + 3) * lineHeight
	bottom := top + len(s.Figures)*rowHeight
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
	for i, f := range s.Figures {
		c := cellOf(f, harness.Hawser)
		y, color := top+i*rowHeight, winColor
		if c.loss() {
			color = lossColor
		} else if c.tie() {
			color = tieColor
		}
		left, right := min(x(1), x(c.advantage())), max(x(1), x(c.advantage()))
		text(plotLeft-12, y+12, "end", f.Name)
		fmt.Fprintf(&b, `<rect x="%d" y="%d" width="%d" height="%d" fill="%s"/>`+"\n", left, y, right-left, rowHeight-6, color)
		text(right+6, y+12, "start", c.Ratio.Median.String()+"x (etcd: "+cellOf(f, harness.Etcd).Amount()+")")
	}
	fmt.Fprintf(&b, `<path d="M%d %dV%d" stroke="#555"/>`+"\n", x(1), top-6, bottom+20)
	text(x(1)-8, bottom+16, "end", "← etcd is better")
	text(x(1)+8, bottom+16, "start", "Hawser is better →")
	return b.String() + "</svg>\n"
}
