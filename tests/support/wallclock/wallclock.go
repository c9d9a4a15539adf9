// Package wallclock makes the times that time.Now returns on a machine whose clock is wrong or is being
// set: the wall reading moves, and the monotonic one does not. It never changes the machine's clock.
package wallclock

import (
	"sync/atomic"
	"time"
	"unsafe"
)

var start = time.Now()

// layout is that of time.Time, which has no way to set the two readings apart. A test checks it.
type layout struct {
	_         uint64
	monotonic time.Duration
	location  *time.Location
}

// At returns a time in UTC with both readings. wall must be between the years 1885 and 2157.
func At(wall time.Time, monotonic time.Duration) time.Time {
	t := start.Add(wall.Round(0).Sub(start))
	fields := (*layout)(unsafe.Pointer(&t))
	fields.monotonic = monotonic
	fields.location = nil
	return t
}

// Clock is the machine's clock with a skew. It is safe for concurrent use.
type Clock struct{ skew atomic.Int64 }

// Step sets the wall clock forward, or back if d is negative.
func (c *Clock) Step(d time.Duration) { c.skew.Add(int64(d)) }

// Now stands for time.Now.
func (c *Clock) Now() time.Time {
	now := time.Now()
	return At(now.Add(time.Duration(c.skew.Load())), (*layout)(unsafe.Pointer(&now)).monotonic)
}
