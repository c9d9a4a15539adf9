package main

import (
	"regexp"
	"strconv"
	"testing"
)

func TestWinsPointRightAndCarryTheirBase(t *testing.T) {
	p := &page{files: map[string]string{}, results: results{{ID: "kubernetes", Figures: map[string]figure{
		"highest write rate: highest rate": {Base: 1000, Value: 2000, Ratio: 2},
		"CPU per write: CPU":               {Base: 100, Value: 200, Ratio: 2},
		"disk space: disk":                 {Base: 800, Value: 400, Ratio: 0.5},
	}}}}
	p.Chart("k", "Title", "Three members.", "kubernetes")
	svg := p.files["benchmarks/k.svg"]
	expect(t, svg, "Three members.", "2.00x etcd&#39;s 1,000/s", "0.50x etcd&#39;s 800 MB")
	axis := strconv.Itoa(plotLeft + plotWidth/2)
	bars := regexp.MustCompile(`<rect x="(\d+)".* fill="(.*)"`).FindAllStringSubmatch(svg, -1)
	if len(bars) != 3 {
		t.Fatalf("got %d bars, want 3", len(bars))
	}
	for _, bar := range bars {
		pointsRight, wins := bar[1] == axis, bar[2] == winColor
		if pointsRight != wins {
			t.Errorf("this bar points the wrong way: %s", bar[0])
		}
	}
}
