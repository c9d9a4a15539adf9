package retention

import (
	"testing"
	"time"
)

// One revision is written every second, so a revision is also its time.
func TestTimelineIsNeverEarlyAndStaysSmall(t *testing.T) {
	var past timeline
	start := time.Unix(0, 0)
	for now := int64(1); now <= 10_000; now++ {
		past.add(start.Add(time.Duration(now)*time.Second), now)
		for _, age := range []int64{1, 60, 3600} {
			got, due := past.at(start.Add(time.Duration(now-age)*time.Second)), max(now-age, 0)
			if got > due || got < due-age/steps-age/(steps*steps)-1 {
				t.Fatalf("at %d s, the revision of %d s ago is %d, want %d or up to a tenth of that age less", now, age, got, due)
			}
		}
	}
	if len(past) > 200 {
		t.Errorf("the timeline has %d samples", len(past))
	}
}
