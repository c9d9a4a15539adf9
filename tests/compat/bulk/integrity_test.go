package bulk

import "testing"

func TestRepairsAreNoticed(t *testing.T) {
	const zero = "# TYPE hawser_derived_mismatches_total counter\nhawser_derived_mismatches_total{kind=\"a\"} 0\n"
	for _, c := range []struct {
		log, metrics string
		want         int
	}{
		{"ready\n", "other_total 3\n", 0},
		{"", zero, 0},
		{"", zero + "hawser_derived_mismatches_total{kind=\"b\"} 10\n", 1},
		{"ready\n{\"msg\":\"derived state differs; rebuilding\"}\n", zero, 1},
	} {
		if got := mismatches(c.log, c.metrics); len(got) != c.want {
			t.Errorf("mismatches(%q, %q) = %q, want %d lines", c.log, c.metrics, got, c.want)
		}
	}
}
