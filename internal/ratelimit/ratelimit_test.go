package ratelimit

import (
	"testing"
	"time"
)

func TestPacedStreamKeepsTheRateAndLeavesRoomForRequests(t *testing.T) {
	b, began := New(0, 1000), time.Unix(1, 0)
	now := began
	for range 100 {
		now = now.Add(b.Pause(now))
		b.Spend(now, 0, 100)
		if _, over := b.Take(now, 0); over {
			t.Fatalf("a request is rejected after %v", now.Sub(began))
		}
	}
	if took := now.Sub(began); took < 9*time.Second || took > 10*time.Second {
		t.Errorf("10,000 bytes took %v", took)
	}
}

func TestProbesAreFreeUpToTheirRate(t *testing.T) {
	b, now := New(1, 1), time.Unix(1, 0)
	b.Spend(now, 1000, 1000)
	for range 2 {
		free := 0
		for b.TakeProbe(now) {
			free++
		}
		if free != ProbesPerSecond {
			t.Errorf("%d probes were free", free)
		}
		now = now.Add(time.Second)
	}
}
