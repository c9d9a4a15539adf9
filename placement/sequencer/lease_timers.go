package sequencer

import (
	"container/heap"
)

// Before orders the table's timers.
func (l *Lease) Before(other *Lease) bool {
	return l.timer < other.timer || l.timer == other.timer && l.id < other.id
}

// Placed notes the lease's index in the timers, so that one that ends early leaves nothing behind.
func (l *Lease) Placed(index int) { l.index = int32(index) }

// setTimer sets when a lease is looked at, also if it had no timer.
func (t *LeaseTable) setTimer(l *Lease, at int64) {
	l.timer = at
	if l.index < 0 {
		heap.Push(&t.timers, l)
	} else {
		heap.Fix(&t.timers, int(l.index))
	}
}

// stopTimer removes a lease's timer, if it has one. It gives memory back once most leases have gone.
func (t *LeaseTable) stopTimer(l *Lease) {
	if l.index >= 0 {
		heap.Remove(&t.timers, int(l.index))
	}
	if n := cap(t.timers); n > 1024 && len(t.timers) < n/4 {
		t.timers = append(make([]*Lease, 0, n/2), t.timers...)
	}
}
