package admission

import (
	"testing"
	"time"
)

func TestPacedStreamKeepsTheRateAndLeavesRoomForRequests(t *testing.T) {
	b, began := new(UserLimiter).newRate(0, 1000), time.Unix(1, 0)
	now := began
	for range 100 {
		now = now.Add(b.Pause(now))
		b.Spend(now, 0, 100)
		if !b.Admit(now, 0) {
			t.Fatalf("a request is rejected after %v", now.Sub(began))
		}
	}
	if took := now.Sub(began); took < 9*time.Second || took > 10*time.Second {
		t.Errorf("10,000 bytes took %v", took)
	}
}

func TestProbesAreFreeUpToTheirRate(t *testing.T) {
	b, now := new(UserLimiter).newRate(1, 1), time.Unix(1, 0)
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

func TestEventsAndRequestsDoNotPayForEachOther(t *testing.T) {
	listed, watched, now := new(UserLimiter).newRate(0, 1000), new(UserLimiter).newRate(0, 1000), time.Unix(1, 0)
	if listed.Spend(now, 0, 60_000); listed.PauseEvents(now) != 0 {
		t.Error("events wait after a list")
	}
	watched.SpendEvents(now, 1500)
	if !watched.Admit(now, 1) {
		t.Error("a request is rejected after events")
	}
	if pause := watched.PauseEvents(now); pause != time.Second/2 {
		t.Errorf("further events wait for %v", pause)
	}
}
