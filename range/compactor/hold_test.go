package compactor

import "testing"

func TestHoldStopsForgettingAndAPassInProgress(t *testing.T) {
	s, hold := &fakeStore{}, true
	c := newUniform(s, func() int64 { return 100 }, Config{Hold: func() bool { return hold }})
	c.Request(10)
	for _, want := range []struct {
		hold      bool
		forgotten int64
		stepsLeft int
	}{{true, 0, 0}, {false, 10, 2}, {true, 10, 2}, {false, 10, 1}} {
		hold = want.hold
		if more, err := c.Step(); err != nil || more == hold || s.forgotten != want.forgotten || s.steps != want.stepsLeft {
			t.Fatalf("more %v, error %v, forgotten %d, %d steps left; want %+v", more, err, s.forgotten, s.steps, want)
		}
	}
}
