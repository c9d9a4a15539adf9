package keyspace

import (
	"slices"
	"testing"
)

func TestCutsAreRelaxedOnlyWhileNothingNeedsThem(t *testing.T) {
	var sent []bool
	p := cutPace{send: func(relaxed bool) bool { sent = append(sent, relaxed); return true }}
	after := func(what string, ticks int, watched bool, want ...bool) {
		t.Helper()
		for range ticks {
			p.tick(watched, 1)
		}
		if !slices.Equal(sent, want) {
			t.Errorf("%s: sent %v, want %v", what, sent, want)
		}
		sent = nil
	}
	after("a watch stream", 10, true)
	after("a short pause", relaxTimeouts-1, false)
	after("a long pause", 10, false, true)
	p.newSession()
	after("a new session", 1, false, true)
	p.need()
	p.need()
	after("a read", 0, false, false)
	after("the tick after a read", 2, false, false)
}
