package monitor

import (
	"math"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

const (
	// TimerSlack is how late a timer of an idle process may fire. Only lateness beyond it is a wait for the CPU.
	TimerSlack = 1500 * time.Microsecond
	// A probe that waits for longer than lateProbe has found the CPU taken.
	lateProbe = 2500 * time.Microsecond
	// It counts as load only if the process does leastWork in such a time. An idle one on a busy machine is
	// late too, but nothing else waits there.
	leastWork = 400 * time.Microsecond
	// A process that waits for a core half of the time is saturated. In the other half its work mostly waits for other nodes.
	starvedWeight = 2
	// The CPU counts as contended for lateMemory after a late probe.
	lateMemory = time.Second
	// The longest wait fades over about longestMemory.
	longestMemory = 3 * time.Second
	// The idle cores are a mean over about idleMemory.
	idleMemory = 300 * time.Millisecond
	// The usual wait rises by one part in riseShare after a longer one, and else falls by one part in
	// fallShare. So it settles where about a third of the waits are longer.
	riseShare, fallShare = 4, 8
	// leastWait and mostWait keep it from going so far that it would take long to return.
	leastWait, mostWait = 10 * time.Microsecond, 250 * time.Millisecond
)

// cpu measures how late runnable work starts. A probe comes at an arbitrary moment, so the share of
// late probes is the share of the time in which the process has work and no core for it.
type cpu struct {
	usualWait, longestWait atomic.Int64
	// idleCores has the bits of a float64.
	idleCores atomic.Uint64
	contended atomic.Bool

	// The rest belongs to the monitor's task. used is Sources.CPUTime at the last probe.
	used time.Duration
	// busy and late are the times of this tick that were used, and that ended with a late probe.
	busy, late time.Duration
	// recentShare is the used share of the last idleMemory.
	recentShare float64
	lateAt      time.Time
}

// probe sleeps, takes a sample, and reports whether the task should go on.
func (c *cpu) probe(t *background.Task, interval time.Duration, from Sources) bool {
	began := t.Now()
	if !t.Sleep(interval) {
		return false
	}
	wait := max(t.Now().Sub(began)-interval-TimerSlack, 0)
	woke := t.Now()
	runtime.Gosched() // A timer overtakes the work that is runnable already.
	now := t.Now()
	c.sample(now, now.Sub(began), wait+now.Sub(woke), from)
	return true
}

// sample takes the wait of a probe, which stands for the time since the last one.
func (c *cpu) sample(now time.Time, elapsed, wait time.Duration, from Sources) {
	c.observe(wait)
	faded := float64(c.longestWait.Load()) * math.Exp(-float64(elapsed)/float64(longestMemory))
	c.longestWait.Store(max(int64(min(wait, longestMemory)), int64(faded)))
	used := from.CPUTime() - c.used
	c.used += used
	c.busy += used
	weight := min(float64(elapsed)/float64(idleMemory), 1)
	c.recentShare += weight * (float64(used)/float64(elapsed) - c.recentShare)
	if wait > lateProbe {
		c.lateAt = now
		if time.Duration(float64(wait)*c.recentShare*from.Cores) > leastWork {
			c.late += elapsed
		}
	}
	c.contended.Store(now.Sub(c.lateAt) < lateMemory)
	c.idleCores.Store(math.Float64bits(from.Cores * max(1-c.recentShare, 0)))
}

// tick returns the share of the elapsed time in which the process has used all that it may, or has waited for
// more. Its own work and its quota explain as much lateness as it was busy. One that fills its link gets the CPU
// that it needs, however late.
func (c *cpu) tick(elapsed time.Duration, linkFull bool) float64 {
	starved := max(c.late-c.busy, 0)
	if linkFull {
		starved = 0
	}
	share := min(float64(c.busy+starvedWeight*starved)/float64(elapsed), 1)
	c.busy, c.late = 0, 0
	return share
}

// observe moves the usual wait. Of two concurrent samples, one may be lost.
func (c *cpu) observe(wait time.Duration) {
	usual := max(time.Duration(c.usualWait.Load()), leastWait)
	if wait > usual {
		usual += usual / riseShare
	} else {
		usual -= usual / fallShare
	}
	c.usualWait.Store(int64(min(usual, mostWait)))
}

// WaitedForCPU takes a further sample of how late runnable work starts.
func (m *Monitor) WaitedForCPU(wait time.Duration) { m.cpu.observe(wait) }

// CPUWait returns how late runnable work usually starts. Unlike a mean, it ignores a single long pause.
func (m *Monitor) CPUWait() time.Duration { return time.Duration(m.cpu.usualWait.Load()) }

// LongestCPUWait returns the longest such wait of the last seconds.
func (m *Monitor) LongestCPUWait() time.Duration { return time.Duration(m.cpu.longestWait.Load()) }

// IdleCores returns how many cores the process has lately left unused. Other programs may have taken them.
func (m *Monitor) IdleCores() float64 { return math.Float64frombits(m.cpu.idleCores.Load()) }

// CPUContended reports whether work has waited for a core in the last second.
func (m *Monitor) CPUContended() bool { return m.cpu.contended.Load() }
