package main

import "testing"

func TestLayoutsAreParsed(t *testing.T) {
	want := layout{name: "old-9+fixed+3", binary: "old", members: 9, ranges: 3, fixed: true}
	if got, err := parseLayout(want.name); err != nil || got != want {
		t.Errorf("%+v, %v", got, err)
	}
	for _, bad := range []string{"", "hawser", "hawser-2", "hawser-9+0", "hawser-9+fast", "etcd-3+fixed"} {
		if got, err := parseLayout(bad); err == nil {
			t.Errorf("%q is accepted as %+v", bad, got)
		}
	}
}

func TestTheWorstDipIsRelativeToTheIntervalBefore(t *testing.T) {
	if got := (result{Rates: []float64{0, 100, 200, 100, 90, 400}}).worstDip(); got != 0.5 {
		t.Errorf("the worst dip is %v", got)
	}
}
