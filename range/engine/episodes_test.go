package engine

import (
	"fmt"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestEpisodesAreLoggedOnceAMinute(t *testing.T) {
	now := time.Unix(0, 0)
	seen, logs := observer.New(zap.DebugLevel)
	l := newLogger(zap.New(seen))
	l.now = func() time.Time { return now }
	say := func(times int) {
		for i := range times {
			l.Errorf("background error: %06d.sst: %v", i, "too many open files")
		}
	}
	say(1000)
	l.Errorf("something else")
	now = now.Add(time.Minute)
	say(1000)
	var got []string
	for _, e := range logs.All() {
		got = append(got, fmt.Sprint(e.Message, e.ContextMap()["repeated"]))
	}
	want := "[background error: 000000.sst: too many open files<nil> something else<nil> background error: 000000.sst: too many open files999]"
	if fmt.Sprint(got) != want {
		t.Errorf("%v, want %s", got, want)
	}
}
