// Package beat aligns periodic work, so that all of a node's falls due together.
package beat

import "time"

// gridStep is the default heartbeat interval, and divides most other intervals.
const gridStep = 100 * time.Millisecond

// Grid is the instants at which a node's periodic work falls due. Waking a process costs far more
// than most such work, so it shares its wake-ups. Each node has a grid of its own, because Raft
// replicas that tick together split their votes more often. The zero value aligns nothing.
type Grid struct{ origin time.Time }

// NewGrid returns the grid that has an instant at origin.
func NewGrid(origin time.Time) Grid { return Grid{origin} }

// Beat is the schedule of one piece of periodic work.
type Beat struct {
	next     time.Time
	interval time.Duration
}

// Beat returns a schedule that first falls due one interval from now. If the interval is a multiple
// of 100 ms, that is delayed to the grid's next instant.
func (g Grid) Beat(now time.Time, interval time.Duration) Beat {
	b := Beat{next: now.Add(interval), interval: interval}
	if past := b.next.Sub(g.origin) % gridStep; !g.origin.IsZero() && interval%gridStep == 0 && past > 0 {
		b.next = b.next.Add(gridStep - past)
	}
	return b
}

// Next returns when the work falls due.
func (b *Beat) Next() time.Time { return b.next }

// Advance notes that the work runs now. A late run stands for all that were due before it.
func (b *Beat) Advance(now time.Time) {
	missed := max(now.Sub(b.next), 0) / b.interval
	b.next = b.next.Add((missed + 1) * b.interval)
}

// Align returns the pause of periodic work that ends on the grid, on the system clock.
func (g Grid) Align(pause time.Duration) time.Duration { return g.AlignAt(time.Now(), pause) }

// AlignAt shortens a pause so that it ends on the grid, unless that would always take more than a tenth of it.
func (g Grid) AlignAt(now time.Time, pause time.Duration) time.Duration {
	if pause%gridStep > pause/10 {
		return pause
	}
	return g.Early(now, pause)
}

// Early shortens a wait so that it ends on the grid, if an instant lies within it.
func (g Grid) Early(now time.Time, wait time.Duration) time.Duration {
	if past := now.Add(wait).Sub(g.origin) % gridStep; !g.origin.IsZero() && 0 < past && past < wait {
		return wait - past
	}
	return wait
}
