package node

import (
	"runtime"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/machine"
)

func TestCPUIsSpareOnlyIfTheLimitAndTheMachineLeaveIt(t *testing.T) {
	for name, c := range map[string]struct {
		cores             int
		quota, used, idle float64
		elapsed           time.Duration
		want              bool
	}{
		"one scan on two cores":        {2, 2, 1.2, 0.7, spareInterval, true},
		"clients take the rest":        {2, 2, 1.8, 0.2, spareInterval, false},
		"other programs take the rest": {2, 2, 1, 0.1, spareInterval, false},
		"a quota on an idle machine":   {2, 0.5, 0.3, 60, spareInterval, false},
		"a large machine":              {64, 64, 40, 24, spareInterval, true},
		"a busy large machine":         {64, 64, 50, 14, spareInterval, false},
		"unknown idle time":            {2, 2, 0, 0, spareInterval, false},
		"a mean over an hour":          {2, 2, 0.1, 1.9, time.Hour, false},
	} {
		sample := cpuSample{at: time.Unix(1, 0)}
		s := &spareCPU{
			machine:  machine.Machine{Cores: c.cores},
			cores:    c.quota,
			now:      func() time.Time { return sample.at },
			used:     func() time.Duration { return sample.used },
			idleTime: func() time.Duration { return sample.idle },
		}
		if s.exists() {
			t.Errorf("%s: CPU is spare before it was measured", name)
		}
		sample.at = sample.at.Add(c.elapsed)
		sample.used = time.Duration(c.used * float64(c.elapsed))
		sample.idle = time.Duration(c.idle * float64(c.elapsed))
		for range 2 { // The second answer is the remembered one.
			if got := s.exists(); got != c.want {
				t.Errorf("%s: spare: %t", name, got)
			}
		}
	}
}

func TestTheMachineHasBeenIdleSinceItsBoot(t *testing.T) {
	if idle := machineIdleTime(); (idle > 0) != (runtime.GOOS == "linux") {
		t.Errorf("idle for %v on %s", idle, runtime.GOOS)
	}
}
