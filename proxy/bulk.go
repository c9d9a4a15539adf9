package proxy

import (
	"runtime"
	"time"

	"github.com/hawser-kv/hawser/internal/timing/pacing"
	"github.com/hawser-kv/hawser/proxy/internal/admission"
)

const (
	// maxBulkCredit is the longest pause.
	maxBulkCredit = 10 * time.Millisecond
	// bulkPoll is the interval at which paused work looks whether it may continue.
	bulkPoll = 200 * time.Microsecond
	// bulkSlice is how long the work runs before it gives way.
	bulkSlice = 500 * time.Microsecond
)

// bulkPacer makes a snapshot or a backup give way to requests for keys. The work pauses while one
// is in flight, but in total no longer than it has run, so that a busy server only halves its rate.
// It pauses for longer while admission asks it to yield.
type bulkPacer struct {
	clients bulkClients
	now     func() time.Time
	sleep   func(time.Duration)
	work    *pacing.Pacer
	// credit is how long the work may pause. It is negative after a pause that lasted too long.
	credit time.Duration
}

type bulkClients interface {
	Active() bool
	Yield(worked time.Duration) time.Duration
}

// newBulkPacer returns a pacer on the real clock, for work that begins now.
func newBulkPacer(clients *admission.Controller) *bulkPacer {
	return newBulkPacerOn(clients, time.Now, time.Sleep)
}

func newBulkPacerOn(clients bulkClients, now func() time.Time, sleep func(time.Duration)) *bulkPacer {
	p := &bulkPacer{clients: clients, now: now, sleep: sleep}
	p.work = pacing.New(bulkSlice, now, p.rest)
	return p
}

// pause is called between two short steps of the work.
func (p *bulkPacer) pause() { p.work.Rest() }

func (p *bulkPacer) rest(worked time.Duration) {
	if rest := p.clients.Yield(worked); rest > 0 {
		p.sleep(rest)
		p.credit = 0
		return
	}
	p.credit = min(p.credit+worked, maxBulkCredit)
	for p.credit > 0 && p.clients.Active() {
		began := p.now()
		p.sleep(bulkPoll)
		p.credit -= p.now().Sub(began)
	}
	runtime.Gosched()
}
