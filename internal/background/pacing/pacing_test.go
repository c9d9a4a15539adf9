package pacing

import (
	"slices"
	"testing"
	"time"
)

func TestRestsAndWaitsAreNotWork(t *testing.T) {
	var now time.Time
	var got []time.Duration
	p := NewPacer(10, func() time.Time { return now }, func(worked time.Duration) {
		got, now = append(got, worked), now.Add(time.Hour)
	})
	work := func(steps ...time.Duration) {
		for _, step := range steps {
			now = now.Add(step)
			p.Rest()
		}
	}
	work(9, 1, 4, 30)
	now = now.Add(time.Hour)
	p.Begin()
	work(9)
	if want := []time.Duration{10, 34}; !slices.Equal(got, want) || p.Worked() != 9 {
		t.Errorf("slices %v, then %v; want %v, then 9ns", got, p.Worked(), want)
	}
}
