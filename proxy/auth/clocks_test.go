package auth

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/wallclock"
)

func TestSettingTheClockNeitherEndsNorProlongsASimpleToken(t *testing.T) {
	for _, step := range []time.Duration{-time.Hour, time.Hour} {
		c := &clock{wallclock.At(newClock().now, 0)}
		s := newSimple(time.Minute, c.time)
		token, err := s.Assign("u", 7)
		if err != nil {
			t.Fatal(err)
		}
		c.now = wallclock.At(c.now.Add(step), 0)
		if _, ok := s.Identify(token, 7); !ok {
			t.Errorf("a step of %v has ended the token", step)
		}
		c.now = c.now.Add(61 * time.Second)
		if _, ok := s.Identify(token, 7); ok {
			t.Errorf("a step of %v has prolonged the token", step)
		}
	}
}
