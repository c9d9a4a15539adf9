package beat

import (
	"testing"
	"time"
)

func TestABeatKeepsItsPhase(t *testing.T) {
	const ms = time.Millisecond
	origin := time.Unix(5, 1234)
	for grid, first := range map[Grid]time.Duration{NewGrid(origin): 1100 * ms, {}: 1030 * ms} {
		b := grid.Beat(origin.Add(30*ms), time.Second)
		if got := b.Next().Sub(origin); got != first {
			t.Errorf("first due after %v, want %v", got, first)
		}
		b.Advance(b.Next().Add(2500 * ms))
		if got, want := b.Next().Sub(origin), first+3*time.Second; got != want {
			t.Errorf("after a late run, due after %v, want %v", got, want)
		}
	}
}

func TestAWaitEndsEarlyOnlyOnTheGrid(t *testing.T) {
	const ms = time.Millisecond
	origin := time.Unix(5, 1234)
	for _, c := range []struct{ at, wait, want time.Duration }{{30 * ms, 400 * ms, 370 * ms}, {30 * ms, 70 * ms, 70 * ms}, {30 * ms, 50 * ms, 50 * ms}, {0, 50 * ms, 50 * ms}} {
		if got := NewGrid(origin).Early(origin.Add(c.at), c.wait); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestAPauseIsAlignedUnlessThatChangesItsPeriod(t *testing.T) {
	const ms = time.Millisecond
	origin := time.Unix(5, 1234)
	for pause, want := range map[time.Duration]time.Duration{200 * ms: 170 * ms, 1005 * ms: 970 * ms, 150 * ms: 150 * ms, 250 * ms: 250 * ms} {
		if got := NewGrid(origin).AlignAt(origin.Add(30*ms), pause); got != want {
			t.Errorf("a pause of %v becomes %v, want %v", pause, got, want)
		}
	}
}
