package access

import (
	"fmt"
	"testing"
)

func TestPermitHoldsUntilAChangeConcernsIt(t *testing.T) {
	h := PermitSince(5)
	h.UserChanged("a", 7)
	h.TenantsChanged(8)
	for name, tc := range map[string]struct {
		permit, current uint64
		want            bool
	}{
		"plain and current":          {9, 9, true},
		"plain and old":              {8, 9, false},
		"without authentication":     {PersonalPermit(0, "", false), 0, true},
		"from before it was enabled": {PersonalPermit(0, "b", false), 9, false},
		"after it was disabled":      {PersonalPermit(9, "b", false), 0, false},
		"another's change":           {PersonalPermit(5, "b", false), 9, true},
		"older than the history":     {PersonalPermit(4, "b", false), 9, false},
		"of the future":              {PersonalPermit(10, "b", false), 9, false},
		"before its own change":      {PersonalPermit(6, "a", false), 9, false},
		"at its own change":          {PersonalPermit(7, "a", false), 9, true},
		"before a new tenant":        {PersonalPermit(7, "b", true), 9, false},
		"with the new tenant":        {PersonalPermit(8, "b", true), 9, true},
		"a huge revision":            {PersonalPermit(1<<40+6, "b", false), 1<<40 + 6, true},
		"a huge and old revision":    {PersonalPermit(1<<40+6, "b", false), 1<<40 + 7, false},
	} {
		if h.Holds(tc.permit, tc.current) != tc.want {
			t.Errorf("%s: want %t", name, tc.want)
		}
	}
}

func TestFullHistoryForgetsNoChange(t *testing.T) {
	const last = 2 * maxChanged
	h := PermitSince(1)
	for revision := uint64(2); revision <= last; revision++ {
		h.UserChanged(fmt.Sprint(revision), revision)
	}
	for revision := uint64(2); revision <= last; revision++ {
		if h.Holds(PersonalPermit(revision-1, fmt.Sprint(revision), false), last) {
			t.Fatalf("the change at %d is forgotten", revision)
		}
	}
	if len(h.changed) > maxChanged || !h.Holds(PersonalPermit(last, "a", false), last) {
		t.Errorf("%d users since %d", len(h.changed), h.since)
	}
}
