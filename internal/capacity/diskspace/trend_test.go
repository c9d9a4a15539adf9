package diskspace

import (
	"math"
	"testing"
	"time"
)

func TestTrendSeesGrowthAndNothingElse(t *testing.T) {
	const gib, day = 1 << 30, 24 * 60
	sawtooth := func(minute, period int) float64 { return 5 * gib * float64(minute%period) / float64(period) }
	for name, c := range map[string]struct {
		used func(minute int) float64
		// want is in GiB a day.
		want float64
	}{
		"steady growth":            {func(m int) float64 { return 3 * gib * float64(m) / day }, 3},
		"steady shrinking":         {func(m int) float64 { return -3 * gib * float64(m) / day }, -3},
		"hourly compaction":        {func(m int) float64 { return sawtooth(m, 60) }, 0},
		"a period of 100 minutes":  {func(m int) float64 { return sawtooth(m+30, 100) }, 0},
		"growth under a sawtooth":  {func(m int) float64 { return sawtooth(m, 5) + 10*gib*float64(m)/day }, 10},
		"history fills at a start": {func(m int) float64 { return 8 * gib * float64(min(m, 90)) / 90 }, 0},
		"a passing snapshot":       {func(m int) float64 { return 20 * gib * float64(max(0, 1-max(m-200, 200-m)/10)) }, 0},
	} {
		var trend Trend
		for minute := range 3 * day {
			trend.Observe(time.Unix(int64(60*minute), 0), uint64(500*gib-c.used(minute)))
			if minute%37 != 0 {
				continue
			}
			growth := trend.Growth()
			if isKnown := minute >= 4*60; isKnown != (growth != nil) {
				t.Fatalf("%s: after %d minutes, the growth is %v", name, minute, growth)
			}
			if growth != nil && math.Abs(float64(*growth)/gib-c.want) > 0.05*math.Abs(c.want) {
				t.Fatalf("%s: after %d minutes, %d bytes a day", name, minute, *growth)
			}
		}
		if len(trend.samples) > 2*day+1 {
			t.Errorf("%s: %d samples are kept", name, len(trend.samples))
		}
	}
}
