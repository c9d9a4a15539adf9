package transport

import (
	"testing"
	"time"
)

func TestPaceGivesWayOnABusyMachine(t *testing.T) {
	p, now := &pace{perSecond: 1000}, time.Unix(0, 0)
	// timeFor1000 returns how long 1,000 bytes take after a thousand wake-ups.
	timeFor1000 := func(lateEvery int) time.Duration {
		for i := 1; i <= 1000; i++ {
			if i%lateEvery == 0 {
				p.wokeUp(lateWakeUp)
			} else {
				p.wokeUp(0)
			}
		}
		first := p.reserve(now, 1000)
		return p.reserve(now, 0).Sub(first)
	}
	if got := timeFor1000(10); got != maxSlowness*time.Second {
		t.Errorf("with every tenth wake-up late: %s", got)
	}
	if got := timeFor1000(300); got != time.Second {
		t.Errorf("with rare late wake-ups: %s", got)
	}
}
