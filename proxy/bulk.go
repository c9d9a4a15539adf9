package proxy

import (
	"runtime"
	"time"

	"github.com/hawser-kv/hawser/proxy/admission"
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
// It pauses for longer while admission asks it to yield.
type bulkPacer struct {
	clients interface {
		Active() bool
		Yield(worked time.Duration) time.Duration
	}
	now   func() time.Time
	sleep func(time.Duration)

	resumed, yielded time.Time
	// credit is how long the work may pause. It is negative after a pause that lasted too long.
	credit time.Duration
	// worked is the time of work since admission was last asked.
	worked time.Duration
}

func newBulkPacer(clients *admission.Controller) *bulkPacer {
	return &bulkPacer{clients: clients, now: time.Now, sleep: time.Sleep, resumed: time.Now()}
}

// pause is called between two short steps of the work.
func (p *bulkPacer) pause() {
	now := p.now()
	if p.worked += now.Sub(p.resumed); p.worked >= bulkSlice {
		rest := p.clients.Yield(p.worked)
		if p.worked = 0; rest > 0 {
			p.sleep(rest)
			now = p.now()
			p.resumed, p.yielded, p.credit = now, now, 0
			return
		}
	}
	p.credit = min(p.credit+now.Sub(p.resumed), maxBulkCredit)
	for p.credit > 0 && p.clients.Active() {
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
