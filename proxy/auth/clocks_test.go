package auth

import (
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/support/wallclock"
)

// wallClocks has no steady time, and takes a clock's readings for the date.
func wallClocks(now func() time.Time) Clocks {
	return Clocks{Now: now, Steady: func(time.Time) (int64, time.Duration) { return 0, 0 }, Date: func(t time.Time) time.Time { return t }}
}

func noPasswords(string) ([]byte, uint64) { return nil, 0 }

// simpleAt returns tokens that live for a minute on a clock.
func simpleAt(now func() time.Time) *simple {
	s := newSimple(time.Minute)
	s.Share(noPasswords, wallClocks(now))
	return s
}

// jwtAt is newJWT for users without passwords.
func jwtAt(options map[string]string, now func() time.Time, log *zap.Logger) (*jwtTokens, error) {
	tokens, err := newJWT(options, log)
	if err == nil {
		tokens.Share(noPasswords, wallClocks(now))
	}
	return tokens, err
}

func TestSettingTheClockNeitherEndsNorProlongsASimpleToken(t *testing.T) {
	for _, step := range []time.Duration{-time.Hour, time.Hour} {
		c := &fakeClock{wallclock.At(newClock().now, 0)}
		s := simpleAt(c.time)
		token, err := s.Assign("u", 7)
		if err != nil {
			t.Fatal(err)
		}
		c.now = wallclock.At(c.now.Add(step), 0)
		if _, ok := s.Identify(token, 7, false); !ok {
			t.Errorf("a step of %v has ended the token", step)
		}
		c.now = c.now.Add(61 * time.Second)
		if _, ok := s.Identify(token, 7, false); ok {
			t.Errorf("a step of %v has prolonged the token", step)
		}
	}
}

func TestSimpleTokensAcrossSteadyTimes(t *testing.T) {
	const s, h = time.Second, time.Hour
	hash := hashOf(t, "password")
	// at returns a server whose steady time began when a clock showed origin.
	at := func(origin, elapsed, date time.Duration) *simple {
		n := nodeWith(hash, "secret")
		n.clocks.Steady = func(time.Time) (int64, time.Duration) { return int64(origin), elapsed }
		n.clocks.Date = func(now time.Time) time.Time { return now.Add(date) }
		return n
	}
	for name, c := range map[string]struct {
		from, to *simple
		valid    bool
	}{
		"the date jumps":             {at(h, h, 2*h), at(h, h+s, 9*h), true},
		"expired, date set back":     {at(h, h, 2*h), at(h, 2*h, 2*h), false},
		"the version rises":          {at(0, 0, h), at(h, s, h+s), true},
		"the receiver lags":          {at(h, s, h+s), at(0, 0, h+s), true},
		"full restart":               {at(h, h, 2*h), at(2*h, s, 2*h+s), true},
		"an older time is adopted":   {at(2*h, s, 2*h+s), at(h, h+s, 2*h+s), true},
		"the steady time was ahead":  {at(5*h, s, h), at(5*h-s, 2*s, 5*h+s), false},
		"the date was ahead as well": {at(5*h, h, 6*h), at(3*h, 3*h, 6*h), false},
	} {
		if _, ok := c.to.Identify(issue(t, c.from), 5, false); ok != c.valid {
			t.Errorf("%s: valid is %t", name, ok)
		}
	}
}
