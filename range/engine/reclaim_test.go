package engine

import (
	"testing"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
)

func TestReclaimerMergesInProportionAndDoesNotRepeat(t *testing.T) {
	r := NewReclaimer(0, diskspace.Reserve)
	const mib = 1 << 20
	if r.WantsFlush(Size{}, 0, true) {
		t.Error("nothing was removed: a flush is wanted")
	}
	if !r.WantsFlush(Size{}, 7, false) {
		t.Error("the first removal wants no flush")
	}
	r.Flushed(7)
	if r.WantsFlush(Size{}, 7, true) {
		t.Error("what was flushed wants another flush")
	}
	if !r.WantsFlush(Size{}, 8, true) {
		t.Error("room is short: no flush is wanted")
	}
	for i := range flushLooks - 2 {
		if r.WantsFlush(Size{}, 8, false) {
			t.Fatalf("a flush is wanted after %d looks", i+1)
		}
	}
	if !r.WantsFlush(Size{}, 8, false) {
		t.Error("no flush is wanted after all looks")
	}

	for _, c := range []struct {
		garbage, inUse int64
		want           bool
	}{
		{0, 0, false}, {63 * mib, 0, false}, {64 * mib, 0, true}, {64 * mib, 257 * mib, false}, {2000 * mib, 8000 * mib, true}, {1999 * mib, 8000 * mib, false},
	} {
		if got := r.WantsMerge(Size{Garbage: c.garbage, InUse: c.inUse}, false); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
	r.Merged(Size{Garbage: 100 * mib}, 0) // it stayed
	if r.WantsMerge(Size{Garbage: 150 * mib}, false) {
		t.Error("what the last merge could not free wants another")
	}
	if !r.WantsMerge(Size{Garbage: 164 * mib}, false) {
		t.Error("new garbage wants no merge")
	}
	if r.WantsMerge(Size{}, false) || !r.WantsMerge(Size{Garbage: 64 * mib}, false) {
		t.Error("what stayed is remembered after it went")
	}
}

// TestShortRoomIsMadeWhateverTheEstimate: while puts are refused for lack of room,
// all that was removed is made free, once.
func TestShortRoomIsMadeWhateverTheEstimate(t *testing.T) {
	r := NewReclaimer(0, diskspace.Reserve)
	none := Size{InUse: 200 << 20}
	if r.WantsMerge(none, false) {
		t.Error("room is not short and nothing is deleted: a merge is wanted")
	}
	if !r.WantsMerge(none, true) {
		t.Error("nobody knows what was removed before the start: no merge is wanted")
	}
	r.Merged(none, 3)
	for range 10 {
		if r.WantsMerge(none, true) {
			t.Error("nothing was removed since the last merge: another is wanted")
		}
	}
	r.Flushed(7)
	if r.WantsMerge(none, false) {
		t.Error("room is not short: a merge is wanted")
	}
	if !r.WantsMerge(none, true) {
		t.Error("something was removed since the last merge: no merge is wanted")
	}
	// Whoever compacts all the time has not merges all the time.
	r.Merged(none, 3)
	r.Flushed(8)
	for i := range 2 {
		if r.WantsMerge(none, true) {
			t.Errorf("a merge took 3 looks: the next is wanted after %d", i+1)
		}
	}
	if !r.WantsMerge(none, true) {
		t.Error("no merge is wanted any more")
	}
}

func TestShortRoomIsMadeOfTheLogs(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		quota, logs int64
		low, want   bool
	}{
		{0, 15 * mib, true, false}, {0, 16 * mib, true, true}, {0, 100 * mib, false, false},
		{64 * mib, mib - 1, true, false}, {64 * mib, mib, true, true}, {1, 0, true, false},
	} {
		if got := NewReclaimer(c.quota, diskspace.Reserve).WantsFlush(Size{Logs: c.logs}, 0, c.low); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestSmallQuotaIsMergedForLess(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		quota, garbage, inUse int64
		want                  bool
	}{
		{160 * mib, 10*mib - 1, 0, false}, {160 * mib, 10 * mib, 0, true}, {160 * mib, 10 * mib, 41 * mib, false}, {160 * mib, 11 * mib, 41 * mib, true},
		{8 << 30, 64*mib - 1, 0, false}, {8 << 30, 64 * mib, 0, true},
	} {
		if got := NewReclaimer(c.quota, diskspace.Reserve).WantsMerge(Size{Garbage: c.garbage, InUse: c.inUse}, false); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestATightDiskIsFreedOfLessGarbage(t *testing.T) {
	for _, tight := range []bool{false, true} {
		r := NewReclaimer(0, diskspace.Reserve)
		r.Tight = tight
		r.WantsRaftLogCompaction(20 << 20)
		if logs, trim := r.WantsRaftLogCompaction(0), r.WantsTrim(Size{Garbage: 20 << 20, cutTables: 1}); logs != tight || trim != tight {
			t.Errorf("tight: %t, but the logs are compacted: %t, and the tables trimmed: %t", tight, logs, trim)
		}
	}
}
