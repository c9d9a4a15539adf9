package integrity

import (
	"math"
	"testing"
	"time"
)

func TestTheBudgetIsAShareOfASmallQuota(t *testing.T) {
	for quota, want := range map[float64]time.Duration{0: 62, math.Inf(1): 62, 4: 62, 0.25: 248} {
		b, began := ScrubBudget{Quota: quota}, time.Unix(1e9, 0)
		if got := b.charge(began, time.Millisecond).Sub(began).Round(time.Millisecond); got != want*time.Millisecond {
			t.Errorf("with a quota of %v, a millisecond of work is paid for after %v", quota, got)
		}
	}
}
