package remote

import (
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/range/replica"
)

const (
	// unpressedWrites of pieceBytes are what a throttle admits in a tick without pressure, and
	// offeredWrites what the writers of a feedLoad would like to write.
	unpressedWrites = 192
	offeredWrites   = 12
)

// feedLoad is a range whose writers follow the pressure of its feeds, and a subscriber behind a link.
type feedLoad struct {
	*feedSource
	client *feedClient
	// writes and turns are the fractions that the next tick inherits.
	writes, turns float64
	skips         int
}

func newFeedLoad(t *testing.T) *feedLoad {
	r := newFeedSource(t, 16<<20)
	return &feedLoad{feedSource: r, client: r.follow(false, 1)}
}

// run passes ticks in each of which the link carries so many writes, and returns the pressure of each.
func (l *feedLoad) run(ticks int, link float64) (levels []int) {
	for range ticks {
		level := l.server.FeedPressure(1)
		for l.writes += min(offeredWrites, unpressedWrites/float64(int(1)<<level)); l.writes >= 1; l.writes-- {
			l.put(1, 1, pieceBytes)
		}
		for l.turns += link; l.turns >= 1; l.turns-- {
			l.skips += strings.Count(strings.Join(l.client.next(), ""), "skipped")
		}
		l.server.TickFeeds()
		levels = append(levels, l.server.FeedPressure(1))
	}
	return levels
}

func pressed(levels []int) int {
	return len(slices.DeleteFunc(levels, func(level int) bool { return level == 0 }))
}

func TestWritersSettleAtTheRateOfASlowSubscriber(t *testing.T) {
	for _, link := range []float64{1, 4} {
		l := newFeedLoad(t)
		l.run(50, link)
		levels := l.run(3*replica.PatienceTicks, link)
		if low, high := slices.Min(levels), slices.Max(levels); low == 0 || high > low+1 || l.skips > 0 {
			t.Errorf("link of %v: pressure from %d to %d, and %d skips", link, low, high, l.skips)
		}
		if names, pressure := l.server.FeedLag(); len(names) != 1 || pressure != levels[len(levels)-1] || l.server.FeedPressure(2) != 0 {
			t.Errorf("%v lag with pressure %d, or a range without feeds has some", names, pressure)
		}
		if n := pressed(l.run(5, 200)); n > 0 {
			t.Errorf("%d ticks of pressure on a link that is fast again", n)
		}
	}
}

func TestABurstThatIsSentAtOnceIsNoPressure(t *testing.T) {
	l := newFeedLoad(t)
	l.put(1, 200, pieceBytes)
	if l.server.TickFeeds(); l.server.FeedPressure(1) != 0 {
		t.Error("pressure before the stream has had a tick to send")
	}
}

func TestAPausedSubscriberSlowsWritersOnlyBriefly(t *testing.T) {
	l := newFeedLoad(t)
	if n := pressed(l.run(3*replica.PatienceTicks, 0)); n > pausedTicks || l.server.feeds.mu.bytes != 0 {
		t.Errorf("%d ticks of pressure, and %d bytes are kept", n, l.server.feeds.mu.bytes)
	}
	if n := pressed(l.run(50, 4)); n < 40 || l.skips != 1 {
		t.Errorf("after the pause: %d ticks of pressure, and %d skips", n, l.skips)
	}
}

// The slowest link looks paused between its messages.
func TestASubscriberBelowTheFloorIsGivenUp(t *testing.T) {
	for _, link := range []float64{0.5, 0.04} {
		l := newFeedLoad(t)
		if n := pressed(l.run(3*replica.PatienceTicks, link)); n == 0 || n > 2*replica.PatienceTicks {
			t.Errorf("link of %v: %d ticks of pressure", link, n)
		}
		if n := pressed(l.run(replica.PatienceTicks, link)); n > 0 {
			t.Errorf("link of %v: %d ticks of pressure after the patience has ended", link, n)
		}
	}
}

func TestPatienceLastsWhileABacklogShrinks(t *testing.T) {
	var p feedPressure
	for tick := range 3*replica.PatienceTicks + ignoredTicks {
		p.idle = 0
		p.tick(1000-int64(min(tick, 150)), 1)
		if want := tick < 3*replica.PatienceTicks; (p.level > 0) != want {
			t.Fatalf("pressure %d at tick %d", p.level, tick)
		}
	}
	if p.tick(1000, 1); p.level != replica.MaxFollowerPressure {
		t.Errorf("pressure %d when the stream counts again", p.level)
	}
}
