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
		first := p.reserve(now, 1000, false)
		return p.reserve(now, 0, false).Sub(first)
	}
	if got := timeFor1000(10); got != maxSlowness*time.Second {
		t.Errorf("with every tenth wake-up late: %s", got)
	}
	if got := timeFor1000(300); got != time.Second {
		t.Errorf("with rare late wake-ups: %s", got)
	}
}

func TestRepairKeepsItsRateOnABusyMachine(t *testing.T) {
	p, now := &pace{perSecond: 1000, slowness: maxSlowness}, time.Unix(0, 0)
	p.reserve(now, 1000, true)
	if got := p.reserve(now, 1, true).Sub(now); got != time.Second {
		t.Errorf("1,000 bytes take %v", got)
	}
}

// At a very low rate, slowing down must not add so much that the receiver gives the snapshot up.
func TestPaceLimitsItsExtraWait(t *testing.T) {
	for _, c := range []struct {
		bytes int
		want  time.Duration
	}{
		{1000, maxSlowness * time.Second},
		{4000, 4*time.Second + maxExtraWait},
	} {
		p, now := &pace{perSecond: 1000, slowness: maxSlowness}, time.Unix(0, 0)
		p.reserve(now, c.bytes, false)
		if got := p.reserve(now, 1, false).Sub(now); got != c.want {
			t.Errorf("after %d bytes the next chunk waits %v, want %v", c.bytes, got, c.want)
		}
	}
	if maxExtraWait >= snapshotSilence {
		t.Errorf("an extra wait of %v outlasts the receiver's patience of %v", maxExtraWait, snapshotSilence)
	}
}
