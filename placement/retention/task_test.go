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

const day = 24 * time.Hour

var written = time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)

// storedAtWritten returns a timeline whose only sample is revision 7, at the date written.
func storedAtWritten() *placementpb.Timeline {
	first := resume(nil, time.Hour, written, 0)
	return first.add(time.Hour, written, 7, time.Minute)
}

// ageOf returns for how long a timeline takes a revision to have existed.
func ageOf(l *storedTimeline, now time.Duration, revision int64) (age time.Duration) {
	for l.at(now-age-time.Hour) >= revision {
		age += time.Hour
	}
	return age
}

func TestStoredTimelineBelievesLittleOfAClockThatJumps(t *testing.T) {
	const maxGap = 15 * day
	for _, c := range []struct{ jump, running, want time.Duration }{
		{14 * day, 0, 0}, {14 * day, 2 * day, 4 * day}, {14 * day, 16 * day, 30 * day},
		{3650 * day, day, 2 * day}, {3650 * day, 20 * day, 35 * day}, {-3650 * day, day, day},
	} {
		wall := written.Add(c.jump)
		l := resume(storedAtWritten(), 0, wall, maxGap)
		l.add(c.running, wall.Add(c.running), 7, time.Minute)
		if age := ageOf(&l, c.running, 7); age != c.want {
			t.Errorf("%v after a jump of %v, the age is %v, want %v", c.running, c.jump, age, c.want)
		}
	}
}

func TestJumpsAtEveryFailoverAtMostDoubleAnAge(t *testing.T) {
	stored, wall := storedAtWritten(), written
	for hours := 1; hours <= 10; hours++ {
		wall = wall.Add(3650 * day)
		l := resume(stored, 0, wall, 15*day)
		stored = l.add(time.Hour, wall.Add(time.Hour), 7, time.Minute)
		if age := ageOf(&l, time.Hour, 7); age != 2*time.Duration(hours)*time.Hour {
			t.Fatalf("after %d hours the age is %v", hours, age)
		}
	}
}

func TestClosingAGapAgesNoNewSampleAndStoresLittle(t *testing.T) {
	wall := written.Add(10 * day)
	l := resume(storedAtWritten(), 0, wall, 15*day)
	l.add(time.Hour, wall.Add(time.Hour), 8, time.Minute)
	if next := l.add(time.Hour+time.Second, wall.Add(time.Hour+time.Second), 9, time.Minute); next != nil {
		t.Errorf("a sample within the spacing is stored: %v", next)
	}
	stores := 0
	for now := 2 * time.Hour; now <= 20*day; now += time.Minute {
		if l.add(now, wall.Add(now), 8, time.Minute) != nil {
			stores++
		}
	}
	if inherited, own := ageOf(&l, 20*day, 7), ageOf(&l, 20*day, 8); inherited != 30*day || own != 20*day-time.Hour || stores > 100 {
		t.Errorf("the inherited sample is %v old, and the new one %v; it was stored %d times", inherited, own, stores)
	}
}
