package batching

import (
	"sync"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/capacity/monitor"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

const longest = 20 * time.Millisecond

func withPending(pending int64) *Pacer {
	p := NewPacer(new(monitor.Monitor), cyclesPerElection*longest, 2)
	p.Count(func() int64 { return pending })
	return p
}

func saturated(pending int64) *Pacer {
	p := withPending(pending)
	for range 100 {
		p.monitor.WaitedForCPU(10 * time.Millisecond)
	}
	return p
}

// timeOf returns how long some turns of a new loop take.
func timeOf(p *Pacer, turns int) time.Duration {
	began, loop := time.Now(), p.NewLoop()
	for range turns {
		loop.AwaitTurn()
	}
	return time.Since(began)
}

func TestTurnsWaitOnlyForManyRequestsOnASaturatedServer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			pacer *Pacer
			want  time.Duration
		}{
			"no pacer":      {nil, 0},
			"spare CPU":     {withPending(1000), 0},
			"few requests":  {saturated(minPending - 1), 0},
			"many requests": {saturated(minPending), 2 * longest},
		} {
			if got := timeOf(c.pacer, 3); got != c.want {
				t.Errorf("%s: three turns took %v, want %v", name, got, c.want)
			}
		}
	})
}

func TestLoopsShareCycles(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := saturated(100)
		began := time.Now()
		var loops sync.WaitGroup
		for i := range 5 {
			loops.Go(func() {
				<-time.After(time.Duration(i) * time.Millisecond)
				loop := p.NewLoop()
				if loop.AwaitTurn(); time.Since(began) != time.Duration(i)*time.Millisecond {
					t.Errorf("loop %d waited for its first turn in a cycle", i)
				}
				if loop.AwaitTurn(); time.Since(began) != longest {
					t.Errorf("loop %d had its second turn after %v", i, time.Since(began))
				}
			})
		}
		loops.Wait()
	})
}

// In a bubble nothing waits for the CPU.
func TestCyclesEndWhenCPUIsSpareAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := saturated(100)
		if took := timeOf(p, 100); took < longest || took > 30*longest {
			t.Errorf("the cycles took %v to end", took)
		}
		if took := timeOf(p, 100); took != 0 || p.CycleLength() != 0 {
			t.Errorf("later turns took %v, in cycles of %v", took, p.CycleLength())
		}
	})
}

func TestCycleLengthFollowsTheUsualWait(t *testing.T) {
	for name, c := range map[string]struct {
		waits    []time.Duration
		from, to time.Duration
	}{
		"idle":             {[]time.Duration{time.Microsecond}, 0, 0},
		"rare long pauses": {[]time.Duration{time.Second, 0, 0, 0, 0}, 0, 0},
		"a standing queue": {[]time.Duration{200 * time.Microsecond}, 2500 * time.Microsecond, 4 * time.Millisecond},
		"a stalled host":   {[]time.Duration{time.Second}, longest, longest},
	} {
		p := withPending(minPending)
		for i := range 1000 {
			p.monitor.WaitedForCPU(c.waits[i%len(c.waits)])
			if got := p.CycleLength(); i > 100 && (got < c.from || got > c.to) {
				t.Fatalf("%s: a cycle of %v", name, got)
			}
		}
	}
}

func TestTheOnlyMemberHasNoCyclesAndSharesNoQueries(t *testing.T) {
	p := saturated(minPending)
	shared := p.QueryWindow()
	p.Alone.Store(true)
	if alone := p.QueryWindow(); shared != longest/windowsPerCycle || alone != 0 {
		t.Errorf("the window is %v, and %v on the only member", shared, alone)
	}
	if cycle := p.CycleLength(); cycle != 0 {
		t.Errorf("the only member has cycles of %v", cycle)
	}
}

func TestTheLongestCycleGrowsOnPartOfACore(t *testing.T) {
	for cores, want := range map[float64]time.Duration{16: 20 * time.Millisecond, 1: 20 * time.Millisecond, 0.5: 40 * time.Millisecond, 0.01: 100 * time.Millisecond} {
		p := NewPacer(new(monitor.Monitor), time.Second, cores)
		for range 100 {
			p.monitor.WaitedForCPU(time.Second)
		}
		if got := p.length(); got != want {
			t.Errorf("%v cores: a cycle of %v, want %v", cores, got, want)
		}
	}
}

func TestOnlyLongCyclesMakeSendersGatherTheirGets(t *testing.T) {
	slightly := withPending(1000)
	for range 100 {
		slightly.monitor.WaitedForCPU(100 * time.Microsecond)
	}
	if got := slightly.SendersWindow(); got != 0 || slightly.CycleLength() == 0 {
		t.Errorf("a window of %v with cycles of %v", got, slightly.CycleLength())
	}
	if got := saturated(0).SendersWindow(); got != longest/sendersWindowsPerCycle {
		t.Errorf("a window of %v between two batches of a saturated server", got)
	}
}
