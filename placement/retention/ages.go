package retention

import (
	"time"

	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// Observations are thinned to one part in sparseness of their age, so that a year takes about a thousand.
	sparseness = 50
	// A gap between two dates is believed if it is at most one part in gapShare of a retention. The thinning
	// of the sequencer's marks leaves no longer one.
	gapShare = 20
)

// ages knows how old revisions are at least (R15). Its times are on the node's monotonic clock.
type ages struct {
	// seen is what this node has observed itself. Its marks have that clock in place of the date.
	seen clock.Marks
	// dated are the sequencer's marks, which arrived at datedAt. The last one was the present then.
	dated   clock.Marks
	datedAt time.Duration
	// undated has the ages that releases up to 0.8.0 stored. They may reach further back than the marks.
	undated *placementpb.Timeline
}

// observe notes the newest revision, and thins the older observations.
func (a *ages) observe(now time.Duration, revision int64) {
	nowMs, kept := now.Milliseconds()+1, a.seen[:0]
	for i, m := range a.seen {
		if len(kept) == 0 || i == len(a.seen)-1 || a.seen[i+1].UnixMs-kept[len(kept)-1].UnixMs > (nowMs-m.UnixMs)/sparseness {
			kept = append(kept, m)
		}
	}
	if a.seen = kept; len(kept) == 0 || revision > kept[len(kept)-1].Revision {
		a.seen = append(kept, clock.Mark{UnixMs: nowMs, Revision: revision})
	}
}

// older returns the newest revision that is known to have an age, or 0. The node's own observations
// come first, because they depend on no date.
func (a *ages) older(now, age time.Duration) int64 {
	if revision := a.observed(now, age); revision > 0 {
		return revision
	}
	ageMs, runningMs := age.Milliseconds(), (now - a.datedAt).Milliseconds()
	return max(a.byDates(ageMs, runningMs), a.byTimeline(ageMs, runningMs))
}

// observed is older by the node's own observations alone.
func (a *ages) observed(now, age time.Duration) int64 {
	revision, _ := a.seen.RevisionAt((now - age).Milliseconds())
	return revision
}

// byDates adds up the gaps between the marks, from the present backwards. A gap may be a jump of the date
// and no time at all. So the longest does not count, and one jump makes no revision older. The other long
// gaps together count only for as long as the node has been running, so any number of them at most doubles an age.
func (a *ages) byDates(ageMs, runningMs int64) int64 {
	var longest, believed, doubted int64
	for i := len(a.dated) - 1; i >= 0; i-- {
		if i+1 < len(a.dated) {
			gap := a.dated[i+1].UnixMs - a.dated[i].UnixMs
			if gap, longest = min(gap, longest), max(gap, longest); gap <= ageMs/gapShare {
				believed += gap
			} else {
				doubted += gap
			}
		}
		if runningMs+believed+min(doubted, runningMs) >= ageMs {
			return a.dated[i].Revision
		}
	}
	return 0
}

// byTimeline takes no time to have passed between the last report of the timeline and its arrival here.
func (a *ages) byTimeline(ageMs, runningMs int64) (revision int64) {
	for _, s := range a.undated.GetSamples() {
		if a.undated.ClockMs-s.ClockMs+runningMs >= ageMs {
			revision = s.Revision
		}
	}
	return revision
}
