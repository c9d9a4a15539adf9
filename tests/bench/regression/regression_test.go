package main

import (
	"slices"
	"strings"
	"testing"
)

func TestOnlyADifferenceBeyondTheSpreadCounts(t *testing.T) {
	for _, tc := range []struct {
		better direction
		now    samples
		want   string
	}{
		{higher, samples{12, 20, 30}, "| 10.0 (9.0 to 12.0) | 20.0 (12.0 to 30.0) | 2.00 | tie |"},
		{higher, samples{13, 20, 30}, "| 2.00 | better |"},
		{lower, samples{13, 20, 30}, "| 2.00 | WORSE |"},
		{higher, samples{8, 5, 4}, "| 0.50 | WORSE |"},
		{lower, samples{8, 5, 4}, "| 0.50 | better |"},
		{lower, samples{5}, "| 5.0 | 0.50 | one round |"},
	} {
		c := comparison{figure{better: tc.better}, [...]samples{previous: {12, 9, 10}, current: tc.now}}
		if got := table([]comparison{c}); !strings.Contains(got, tc.want) {
			t.Errorf("want %q in:\n%s", tc.want, got)
		}
	}
}

func TestAMissingFigureIsAnError(t *testing.T) {
	b := benchmark{work: "put", figures: []figure{{value: rate}}}
	for output, want := range map[string][]float64{
		`{"results": [{"work": "get"}, {"work": "put", "operations": 6, "seconds": 2}]}`: {3},
		`[{"work": "put", "operations": 8, "seconds": 2}]`:                               {4},
		`[{"work": "put", "operations": 8}]`:                                             nil,
		`[{"work": "put", "seconds": 2}]`:                                                nil,
		`[{"work": "put"}]`:                                                              nil,
		`{}`:                                                                             nil,
	} {
		if got, err := b.values([]byte(output)); !slices.Equal(got, want) || (err == nil) != (want != nil) {
			t.Errorf("%s: %v, %v; want %v", output, got, err, want)
		}
	}
}
