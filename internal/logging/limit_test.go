package logging

import (
	"strconv"
	"testing"
	"time"
)

var start = time.Unix(0, 0)

func TestOneLinePerKeyAndInterval(t *testing.T) {
	l := Limiter{Interval: time.Minute}
	for _, step := range []struct {
		key        string
		at         time.Duration
		suppressed int
		ok         bool
	}{
		{"a", 0, 0, true},
		{"a", time.Second, 0, false},
		{"b", time.Second, 0, true},
		{"a", time.Minute - 1, 0, false},
		{"a", time.Minute, 2, true},
		{"b", time.Minute, 0, false},
		{"a", time.Hour, 0, true},
		{"b", time.Hour, 1, true},
	} {
		if suppressed, ok := l.AllowCounted(step.key, start.Add(step.at)); suppressed != step.suppressed || ok != step.ok {
			t.Errorf("%+v: got %d, %v", step, suppressed, ok)
		}
	}
}

func TestEveryNewKeyIsLoggedInBoundedMemory(t *testing.T) {
	l := Limiter{Interval: time.Minute}
	for i := range 10 * maxKeys {
		if !l.Allow(strconv.Itoa(i), start) {
			t.Fatalf("the first event of key %d is suppressed", i)
		}
		if n := len(l.mu.keys); n > maxKeys {
			t.Fatalf("%d keys are kept", n)
		}
	}
}

func TestMaxLinesBoundsEachInterval(t *testing.T) {
	l := Limiter{Interval: time.Minute, MaxLines: 5}
	for minute := range 3 {
		lines := 0
		for i := range 100 {
			if l.Allow(strconv.Itoa(100*minute+i), start.Add(time.Duration(minute)*time.Minute)) {
				lines++
			}
		}
		if lines != l.MaxLines || len(l.mu.keys) > l.MaxLines {
			t.Errorf("minute %d: %d lines, %d keys", minute, lines, len(l.mu.keys))
		}
	}
}
