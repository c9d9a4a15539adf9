// Package batching keeps batches large while a server is short of CPU, by dividing time into cycles. It never delays a
// lone request. internal/DESIGN.md has the reasons.
package batching

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/monitor"
)

// This file keeps batches large while a server is short of CPU. Time is then divided into cycles.
// Each worker and each sender to a peer runs once in a cycle, and takes all that has arrived meanwhile.
// internal/DESIGN.md has the reasons.

const (
	// minPending requests must be in progress, or a cycle would only delay the few that there are.
	minPending = 16
	// A loop that is woken within activeFor of its last turn is likely to get more work at once.
	activeFor = time.Millisecond
	// A cycle lasts waitsPerCycle usual waits for the CPU. A request has more than that on its way in any case.
	waitsPerCycle = 16
	// shortestCycle is the least that is worth a timer.
	shortestCycle = 500 * time.Microsecond
	// cyclesPerElection bounds a cycle to a fifth of the usual heartbeat interval, since ticks and votes wait for one too.
	cyclesPerElection = 50
	// On part of a core, a cycle's messages take as much longer as all else. The bound grows likewise, up to a heartbeat interval.
	fewestCyclesPerElection = 10
	// windowsPerCycle keeps the wait for a shared query short beside that for the cycle in which it leaves.
	windowsPerCycle = 4
	// From longCycle on, other servers ask the sequencer in this one's place. They may have no cycles, so their window is longer.
	longCycle, sendersWindowsPerCycle = 4 * time.Millisecond, 2
)

// Pacer has the cycles of one server. It is safe for concurrent use. A nil Pacer holds nothing back.
type Pacer struct {
	// Alone is set on the only member of a cluster, which has no messages between members to save.
	Alone atomic.Bool

	// counter is the argument of Count, or nil.
	counter atomic.Pointer[func() int64]
	monitor *monitor.Monitor
	longest time.Duration

	mu sync.Mutex
	// cycle is the number of the current cycle, which lasts at least until end.
	cycle uint64
	end   time.Time
	// next is closed when the next cycle begins. It is nil while no loop waits for that.
	next chan struct{}
}

// NewPacer returns the pacer of a server with a CPU quota, in cores. It holds nothing back before Count is called.
func NewPacer(m *monitor.Monitor, electionTimeout time.Duration, cores float64) *Pacer {
	cycles := max(cyclesPerElection*min(cores, 1), fewestCyclesPerElection)
	return &Pacer{monitor: m, longest: time.Duration(float64(electionTimeout) / cycles)}
}

// Count sets what counts the requests in progress at this server. The parts that know them need the pacer
// first. pending must not block.
func (p *Pacer) Count(pending func() int64) { p.counter.Store(&pending) }

func (p *Pacer) pending() int64 {
	if count := p.counter.Load(); count != nil {
		return (*count)()
	}
	return 0
}

// CycleLength returns the length of a cycle, or 0 while nothing is held back.
func (p *Pacer) CycleLength() time.Duration {
	if p == nil || p.pending() < minPending {
		return 0
	}
	return p.length()
}

// QueryWindow returns how long a read may wait for others that can share its query.
func (p *Pacer) QueryWindow() time.Duration {
	return p.CycleLength() / windowsPerCycle
}

// SendersWindow returns how long other servers may gather their gets for this one, to spare it the queries. It is 0 unless CPU is
// very short. The requests in progress do not count, because gathered ones arrive and leave together.
func (p *Pacer) SendersWindow() time.Duration {
	if p == nil || p.length() < longCycle {
		return 0
	}
	return p.length() / sendersWindowsPerCycle
}

// length returns 0 while the server has CPU to spare, or is alone.
func (p *Pacer) length() time.Duration {
	length := min(waitsPerCycle*p.monitor.CPUWait(), p.longest)
	if length < shortestCycle || p.Alone.Load() {
		return 0
	}
	return length
}

// PacedLoop is a goroutine that takes its work in batches. It is not safe for concurrent use.
type PacedLoop struct {
	pacer *Pacer
	// cycle is that of its last turn, and ranAt the time.
	cycle uint64
	ranAt time.Time
}

// NewLoop returns a loop that has not had a turn yet.
func (p *Pacer) NewLoop() *PacedLoop { return &PacedLoop{pacer: p} }

// AwaitTurn is called when there is work, before it is taken. It returns at once on a quiet server, lets
// runnable goroutines add to the batch on an active one, and waits for at most one cycle on a saturated one.
func (l *PacedLoop) AwaitTurn() {
	now := time.Now()
	switch {
	case l.pacer != nil && l.pacer.pending() >= minPending:
		l.cycle = l.pacer.awaitCycleAfter(l.cycle, now)
	case now.Sub(l.ranAt) < activeFor:
		runtime.Gosched()
	}
	l.ranAt = now
}

// awaitCycleAfter returns the number of a cycle after last, once that has begun.
func (p *Pacer) awaitCycleAfter(last uint64, now time.Time) uint64 {
	p.mu.Lock()
	current := p.cycle
	switch {
	case p.next == nil && !now.Before(p.end):
		p.beginLocked(now)
		p.mu.Unlock()
		p.observe(now)
		return current + 1
	case last != current:
		p.mu.Unlock()
		runtime.Gosched()
		return current
	case p.next == nil:
		p.next = make(chan struct{})
		end := p.end
		time.AfterFunc(end.Sub(now), func() { p.release(end) })
	}
	next := p.next
	p.mu.Unlock()
	<-next
	return current + 1
}

func (p *Pacer) beginLocked(now time.Time) {
	p.cycle++
	p.end = now.Add(p.length())
}

// release begins the cycle that loops wait for, which was due at a given time.
func (p *Pacer) release(due time.Time) {
	since := time.Now()
	if late := due.Add(monitor.TimerSlack); late.Before(since) {
		since = late
	}
	p.observe(since)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.beginLocked(time.Now())
	close(p.next)
	p.next = nil
}

// observe lets the runnable goroutines go first, and takes the time since a moment as a wait for the CPU.
// It runs before the work of a cycle, so it measures what the last one has left over.
func (p *Pacer) observe(since time.Time) {
	runtime.Gosched()
	p.monitor.WaitedForCPU(time.Since(since))
}
