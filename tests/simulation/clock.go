package simulation

import (
	"container/heap"
	"time"
)

// timeline is the world's time: it moves only when the world lets the next timer
// fire.
type timeline struct {
	now    time.Duration
	timers timers
	seq    int
	// resumed counts the turns of background tasks.
	resumed int
}

type timer struct {
	at  time.Duration
	seq int
	f   func()
	// index is its place in the heap, or -1 once it has fired or is stopped.
	index int
}

// after calls f when d has passed, unless stopped.
func (l *timeline) after(d time.Duration, f func()) (stop func()) {
	l.seq++
	t := &timer{at: l.now + d, seq: l.seq, f: f}
	heap.Push(&l.timers, t)
	return func() {
		if t.index >= 0 {
			heap.Remove(&l.timers, t.index)
		}
	}
}

// fire lets the next timer fire and reports whether there was one.
func (l *timeline) fire() bool {
	if len(l.timers) == 0 {
		return false
	}
	t := heap.Pop(&l.timers).(*timer)
	l.now = max(l.now, t.at)
	t.f()
	return true
}

// clock is what a node takes for the time: it goes fast or slow.
type clock struct {
	line *timeline
	// rate is how many milliseconds it counts in a second: 1000 is right.
	rate int64
}

// elapsed returns how much it has counted since the world began.
func (c clock) elapsed() time.Duration { return c.line.now * time.Duration(c.rate) / 1000 }

// after calls f when d has passed on this clock, unless stopped.
func (c clock) after(d time.Duration, f func()) (stop func()) {
	// A task that waits for the last nanosecond before its deadline must see time pass.
	return c.line.after(max(d*1000/time.Duration(c.rate), min(d, time.Nanosecond)), f)
}

type timers []*timer

func (h timers) Len() int { return len(h) }
func (h timers) Less(i, j int) bool {
	if h[i].at != h[j].at {
		return h[i].at < h[j].at
	}
	return h[i].seq < h[j].seq
}
func (h timers) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}
func (h *timers) Push(x any) {
	t := x.(*timer)
	t.index, *h = len(*h), append(*h, t)
}
func (h *timers) Pop() any {
	old := *h
	t := old[len(old)-1]
	t.index, *h = -1, old[:len(old)-1]
	return t
}
