package retention

import (
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// timeline is revisions that existed at some times, oldest first.
type timeline []sample

// sample has a time on a clock that never jumps.
type sample struct {
	time     time.Duration
	revision int64
}

// add notes a revision. It thins the samples to about a tenth of their age, so that a year takes a
// few hundred.
func (l *timeline) add(now time.Duration, revision int64) {
	kept := (*l)[:0]
	for i, s := range *l {
		if len(kept) == 0 || i == len(*l)-1 || (*l)[i+1].time-kept[len(kept)-1].time > (now-s.time)/steps {
			kept = append(kept, s)
		}
	}
	if len(kept) == 0 || revision > kept[len(kept)-1].revision {
		kept = append(kept, sample{now, revision})
	}
	*l = kept
}

// at returns the newest revision that is known to have existed at a time, or 0.
func (l timeline) at(then time.Duration) int64 {
	after := slices.IndexFunc(l, func(s sample) bool { return s.time > then })
	if after < 0 {
		after = len(l)
	}
	if after == 0 {
		return 0
	}
	return l[after-1].revision
}

// storedTimeline is the meta group's timeline, as the sequencer's node continues it. Its clock runs
// with the node's monotonic one. Only the time since the last report of a predecessor comes from
// the cluster's date. That may be wrong, so the inherited samples gain this time no faster than real time passes.
// However often the date misleads a successor, a sample thus looks at most twice as old as it is.
type storedTimeline struct {
	samples timeline
	// offset is its clock less the task's.
	offset time.Duration
	// zero is the date at which its clock read 0, as a successor would conclude from what is stored.
	zero time.Time

	// gap is the time since the predecessor's last report, of which added is on the clock so far.
	gap, added time.Duration
	// resumed is when that began, on the task's clock, and inherited is the predecessor's newest revision.
	resumed   time.Duration
	inherited int64
}

// resume continues a timeline, which may be nil. It believes at most maxGap of what the wall clocks say.
func resume(stored *placementpb.Timeline, now time.Duration, wall time.Time, maxGap time.Duration) storedTimeline {
	if stored == nil {
		return storedTimeline{offset: -now}
	}
	gap := wall.Sub(time.UnixMilli(stored.UnixMs))
	l := storedTimeline{
		offset: time.Duration(stored.ClockMs)*time.Millisecond - now, zero: time.UnixMilli(stored.UnixMs - stored.ClockMs),
		gap: min(max(gap, 0), maxGap), resumed: now,
	}
	for _, s := range stored.Samples {
		l.samples = append(l.samples, sample{time.Duration(s.ClockMs) * time.Millisecond, s.Revision})
		l.inherited = s.Revision
	}
	return l
}

// closeGap advances the clock by the part of the gap that is due. Newer samples move with it, and so keep their age.
func (l *storedTimeline) closeGap(now time.Duration) {
	step := min(l.gap, now-l.resumed) - l.added
	l.added += step
	l.offset += step
	for i, s := range l.samples {
		if s.revision > l.inherited {
			l.samples[i].time += step
		}
	}
}

// add notes a new revision, unless the last sample is younger than spacing. It returns what to store, or nil.
// It also stores again if the clock has moved against the date, which would mislead a successor. While a gap closes,
// that happens ever more rarely.
func (l *storedTimeline) add(now time.Duration, wall time.Time, revision int64, spacing time.Duration) *placementpb.Timeline {
	l.closeGap(now)
	clock, n := now+l.offset, len(l.samples)
	if n == 0 && revision > 1 || n > 0 && revision > l.samples[n-1].revision && clock-l.samples[n-1].time >= spacing {
		l.samples.add(clock, revision)
	} else if n == 0 || wall.Add(-clock).Sub(l.zero).Abs() <= max(spacing, time.Second, l.added/steps) {
		return nil
	}
	l.zero = wall.Add(-clock)
	stored := &placementpb.Timeline{ClockMs: clock.Milliseconds(), UnixMs: wall.UnixMilli()}
	for _, s := range l.samples {
		stored.Samples = append(stored.Samples, &placementpb.RevisionSample{ClockMs: s.time.Milliseconds(), Revision: s.revision})
	}
	return stored
}

// at is timeline.at for a time on the task's clock.
func (l *storedTimeline) at(then time.Duration) int64 { return l.samples.at(then + l.offset) }
