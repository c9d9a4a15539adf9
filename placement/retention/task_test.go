package retention

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// One revision is written every second, so a revision is also its time.
func TestTimelineIsNeverEarlyAndStaysSmall(t *testing.T) {
	var past timeline
	for now := int64(1); now <= 10_000; now++ {
		past.add(time.Duration(now)*time.Second, now)
		for _, age := range []int64{1, 60, 3600} {
			got, due := past.at(time.Duration(now-age)*time.Second), max(now-age, 0)
			if got > due || got < due-age/steps-age/(steps*steps)-1 {
				t.Fatalf("at %d s, the revision of %d s ago is %d, want %d or up to a tenth of that age less", now, age, got, due)
			}
		}
	}
	if len(past) > 200 {
		t.Errorf("the timeline has %d samples", len(past))
	}
}

func TestStoredTimelineBelievesLittleOfAClockThatJumps(t *testing.T) {
	const day, retention = 24 * time.Hour, 30 * 24 * time.Hour
	written := time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)
	// age resumes a timeline, and returns the days for which its revision has existed, and what it stores.
	age := func(stored *placementpb.Timeline, wall time.Time) (days time.Duration, _ *placementpb.Timeline) {
		l := resume(stored, time.Second, wall, retention/2)
		for l.at(time.Second-(days+1)*day) == 7 {
			days++
		}
		return days, l.add(time.Second, wall, 7, time.Minute)
	}
	first := resume(nil, time.Hour, written, 0)
	stored := first.add(time.Hour, written, 7, time.Minute)
	if next := first.add(time.Hour+time.Second, written, 8, time.Minute); next != nil {
		t.Errorf("a sample within the spacing is stored: %v", next)
	}
	if days, next := age(stored, written.Add(14*day)); days != 14 || next != nil {
		t.Errorf("after 14 idle days, the age is %d days, and %v is stored", days, next)
	}
	for jump, want := range map[time.Duration]time.Duration{3650 * day: 15, -3650 * day: 0} {
		days, next := age(stored, written.Add(jump))
		if days != want {
			t.Errorf("after a jump of %v, the age is %d days, want %d", jump, days, want)
		}
		if days, _ := age(next, written.Add(jump+2*day)); days != want+2 {
			t.Errorf("two days after a jump of %v, the age is %d days, want %d", jump, days, want+2)
		}
	}
}
