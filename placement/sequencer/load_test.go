package sequencer

import (
	"testing"

	"github.com/hawser-kv/hawser/placement/control"
)

func TestRoundsReplaceWitnessesOnlyWhileCPUIsShort(t *testing.T) {
	cfg := Config{Config: control.Config{TickMillis: 100, ElectionTicks: 10}}
	var l load
	for _, c := range []struct {
		rate              int64
		shortOfCPU, heavy bool
	}{{100_000, false, false}, {100, true, false}, {300, true, true}, {100, true, true}, {100_000, false, false}} {
		for range cfg.ElectionTicks {
			l.requests = c.rate / 10
			l.tick(&cfg, true, c.shortOfCPU)
		}
		if l.heavy() != c.heavy {
			t.Errorf("%+v: heavy = %t", c, l.heavy())
		}
	}
}
