package retention

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// One revision is written every second, so a revision is also its time.
func TestObservationsAreNeverEarlyAndStaySmall(t *testing.T) {
	var a ages
	for now := int64(1); now <= 10_000; now++ {
		a.observe(time.Duration(now)*time.Second, now)
		for _, age := range []int64{1, 60, 3600} {
			got, due := a.older(time.Duration(now)*time.Second, time.Duration(age)*time.Second), max(now-age, 0)
			if got > due || got < due-age/(sparseness-2)-1 {
				t.Fatalf("at %d s, the revision of %d s ago is %d, want %d or a little less", now, age, got, due)
			}
		}
	}
	if len(a.seen) > 500 {
		t.Errorf("there are %d observations", len(a.seen))
	}
}

const day, month = 24 * time.Hour, 30 * day

// hourly returns the marks of a cluster that has written one revision an hour. Its date jumps before some of them.
func hourly(hours int64, jumps map[int64]time.Duration) (marks clock.Marks) {
	date := time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)
	for revision := int64(1); revision <= hours; revision++ {
		date = date.Add(time.Hour + jumps[revision])
		marks.Add(clock.Mark{UnixMs: date.UnixMilli(), Revision: revision}, func(clock.Mark) {})
	}
	return marks
}

func TestOneJumpOfTheDateMakesNoRevisionOlder(t *testing.T) {
	const hours = 40 * 24
	for _, jump := range []time.Duration{0, 5 * time.Hour, 14 * day, 3650 * day, -5 * day, -3650 * day} {
		for _, at := range []int64{hours, hours - 100, 300} {
			a := ages{dated: hourly(hours, map[int64]time.Duration{at: jump})}
			for running := time.Duration(0); running < month; running += day {
				got, due := a.older(running, month), hours-int64((month-running)/time.Hour)
				if got > due || jump >= 0 && got < due-2*24 {
					t.Fatalf("%v after the start, with a jump of %v at revision %d: revision %d is a month old, want %d or a little less", running, jump, at, got, due)
				}
			}
		}
	}
}

func TestJumpsAtEveryFailoverAtMostDoubleAnAge(t *testing.T) {
	for _, c := range []struct {
		count int64
		jump  time.Duration
	}{{2, 3650 * day}, {10, 3650 * day}, {100, 3650 * day}, {100, month / gapShare}} {
		jumps := map[int64]time.Duration{}
		for revision := range c.count {
			jumps[revision+2] = c.jump
		}
		a, running := ages{dated: hourly(c.count+1, jumps)}, time.Duration(0)
		for a.older(running, month) == 0 {
			running += time.Hour
		}
		if running != month/2 {
			t.Errorf("after %d jumps of %v, history is a month old after %v, want %v", c.count, c.jump, running, month/2)
		}
	}
}

func TestAnIdleClusterAgesAcrossRestarts(t *testing.T) {
	var a ages
	for week := range int64(8) { // Each sequencer stores a mark when it starts.
		a.dated = append(a.dated, clock.Mark{UnixMs: 1 + week*(7*day).Milliseconds(), Revision: 7})
	}
	if early, late := a.older(month/2-time.Second, month), a.older(month/2, month); early != 0 || late != 7 {
		t.Errorf("the revision of a month ago is %d before half a month of running and %d then, want none and 7", early, late)
	}
}

func TestTimelineOfAnEarlierReleaseStandsInForMissingMarks(t *testing.T) {
	a := ages{dated: clock.Marks{{UnixMs: 1 << 50, Revision: 9}}}
	if got := a.older(day, month); got != 0 {
		t.Errorf("revision %d is a month old without any date", got)
	}
	a.undated = &placementpb.Timeline{ClockMs: (40 * day).Milliseconds(), UnixMs: 1, Samples: []*placementpb.RevisionSample{
		{ClockMs: (5 * day).Milliseconds(), Revision: 3}, {ClockMs: (20 * day).Milliseconds(), Revision: 5},
	}}
	for running, want := range map[time.Duration]int64{0: 3, 10*day - time.Second: 3, 10 * day: 5, month: 9} {
		if got := a.older(running, month); got != want {
			t.Errorf("%v after the start, revision %d is a month old, want %d", running, got, want)
		}
	}
}
