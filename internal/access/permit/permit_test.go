package permit

import (
	"fmt"
	"testing"
)

func TestPermitHoldsUntilAChangeConcernsIt(t *testing.T) {
	h := Since(5)
	h.UserChanged("a", 7)
	h.TenantsChanged(8)
	for name, tc := range map[string]struct {
		permit, current uint64
		want            bool
	}{
		"plain and current":          {9, 9, true},
		"plain and old":              {8, 9, false},
		"without authentication":     {Personal(0, "", false), 0, true},
		"from before it was enabled": {Personal(0, "b", false), 9, false},
		"after it was disabled":      {Personal(9, "b", false), 0, false},
		"another's change":           {Personal(5, "b", false), 9, true},
		"older than the history":     {Personal(4, "b", false), 9, false},
		"of the future":              {Personal(10, "b", false), 9, false},
		"before its own change":      {Personal(6, "a", false), 9, false},
		"at its own change":          {Personal(7, "a", false), 9, true},
		"before a new tenant":        {Personal(7, "b", true), 9, false},
		"with the new tenant":        {Personal(8, "b", true), 9, true},
		"a huge revision":            {Personal(1<<40+6, "b", false), 1<<40 + 6, true},
		"a huge and old revision":    {Personal(1<<40+6, "b", false), 1<<40 + 7, false},
	} {
		if h.Holds(tc.permit, tc.current) != tc.want {
			t.Errorf("%s: want %t", name, tc.want)
		}
	}
}

func TestFullHistoryForgetsNoChange(t *testing.T) {
	const last = 2 * maxChanged
	h := Since(1)
	for revision := uint64(2); revision <= last; revision++ {
		h.UserChanged(fmt.Sprint(revision), revision)
	}
	for revision := uint64(2); revision <= last; revision++ {
		if h.Holds(Personal(revision-1, fmt.Sprint(revision), false), last) {
			t.Fatalf("the change at %d is forgotten", revision)
		}
	}
	if len(h.changed) > maxChanged || !h.Holds(Personal(last, "a", false), last) {
		t.Errorf("%d users since %d", len(h.changed), h.since)
	}
}
