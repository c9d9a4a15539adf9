package proxy

import (
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// maxBulkCredit is the longest pause.
	maxBulkCredit = 10 * time.Millisecond
	// bulkPoll is the interval at which paused work looks whether it may continue.
	bulkPoll = 200 * time.Microsecond
	// bulkSlice is how long the work runs before other goroutines get the processor.
	bulkSlice = 500 * time.Microsecond
)

// bulkPacer makes a snapshot or a backup give way to requests for keys. The work pauses while one
// is in flight, but in total no longer than it has run, so that a busy server only halves its rate.
type bulkPacer struct {
	inFlight *atomic.Int32
	now      func() time.Time
	sleep    func(time.Duration)

	resumed, yielded time.Time
	// credit is how long the work may pause. It is negative after a pause that lasted too long.
	credit time.Duration
}

func newBulkPacer(inFlight *atomic.Int32) *bulkPacer {
	return &bulkPacer{inFlight: inFlight, now: time.Now, sleep: time.Sleep, resumed: time.Now()}
}

// pause is called between two short steps of the work.
func (p *bulkPacer) pause() {
	now := p.now()
	p.credit = min(p.credit+now.Sub(p.resumed), maxBulkCredit)
	for p.credit > 0 && p.inFlight.Load() > 0 {
		p.sleep(bulkPoll)
		p.yielded = p.now()
		p.credit, now = p.credit-p.yielded.Sub(now), p.yielded
	}
	if now.Sub(p.yielded) >= bulkSlice {
		runtime.Gosched()
		p.yielded = now
	}
	p.resumed = now
}
