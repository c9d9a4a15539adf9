package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hawser-kv/hawser/tests/simulation"
)

const (
	// hangCPU is the CPU time per worker after which a world counts as hanging. hangTime is the same for
	// one that waits and uses none.
	hangCPU, hangTime = 20 * time.Minute, time.Hour
	progressEvery     = 5 * time.Minute
)

var errHangs = errors.New("the world does not end")

// search runs consecutive seeds until a limit is reached. A limit of 0 does not apply.
type search struct {
	sim                 simulator
	first               simulation.Case
	workers, seedLimit  int
	wallLimit, cpuLimit time.Duration
	keepGoing           bool
	out                 io.Writer
	// begun, if not nil, is called before each seed.
	begun func(seed uint64)
}

type failure struct {
	simulation.Case
	err error
}

// tally sums up the seeds that have ended.
type tally struct {
	seeds int
	cpu   time.Duration
	// reached counts the seeds that had each event.
	reached  []simulation.Event
	answered []int
	failures []failure
}

// run abandons the worlds that are still running when it returns.
func (s *search) run() *tally {
	type result struct {
		failure
		stats simulation.Stats
	}
	type start struct {
		simulation.Case
		at  time.Time
		cpu time.Duration
	}
	var running []start
	t, results := &tally{reached: new(simulation.Stats).Reached()}, make(chan result, s.workers)
	began, reported, cpuBefore := time.Now(), time.Now(), cpuTime()
	clock := time.NewTicker(100 * time.Millisecond)
	defer clock.Stop()
	for next := s.first; ; {
		for ; len(running) < s.workers && (s.seedLimit == 0 || t.seeds+len(running) < s.seedLimit); next.Seed++ {
			c := next
			if running = append(running, start{c, time.Now(), cpuTime()}); s.begun != nil {
				s.begun(c.Seed)
			}
			go func() {
				stats, err := s.sim(c)
				results <- result{failure{c, err}, stats}
			}()
		}
		select {
		case r := <-results:
			running = slices.DeleteFunc(running, func(s start) bool { return s.Seed == r.Seed })
			if t.add(r.stats); r.err != nil {
				s.failed(t, r.failure)
			}
		case <-clock.C:
			if oldest := running[0]; cpuTime()-oldest.cpu > hangCPU*time.Duration(s.workers) || time.Since(oldest.at) > hangTime {
				s.failed(t, failure{oldest.Case, errHangs})
				t.cpu = cpuTime() - cpuBefore
				return t
			}
		}
		if t.cpu = cpuTime() - cpuBefore; time.Since(reported) >= progressEvery {
			reported = time.Now()
			fmt.Fprintf(s.out, "%d seeds in %v of CPU time\n", t.seeds, t.cpu.Round(time.Second))
		}
		if len(t.failures) > 0 && !s.keepGoing || s.seedLimit > 0 && t.seeds == s.seedLimit ||
			s.wallLimit > 0 && time.Since(began) >= s.wallLimit || s.cpuLimit > 0 && t.cpu >= s.cpuLimit {
			return t
		}
	}
}

func (s *search) failed(t *tally, f failure) {
	t.failures = append(t.failures, f)
	fmt.Fprintf(s.out, "seed %d fails: %s\n", f.Seed, summary(f.err))
}

// summary returns the start of an error's first line.
func summary(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return fmt.Sprintf("%.300s", line)
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // it fails only for wrong arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func (t *tally) add(stats simulation.Stats) {
	t.seeds++
	t.answered = append(t.answered, stats.Answered)
	for i, e := range stats.Reached() {
		t.reached[i].Count += min(e.Count, 1)
	}
}

// print lists the events, the rarest last, and returns those that no seed has reached.
func (t *tally) print(out io.Writer) (missed []string) {
	if t.seeds == 0 {
		fmt.Fprintln(out, "no seed has ended")
		return nil
	}
	fmt.Fprintf(out, "\n%7s  %s\n", "seeds", "event")
	for _, e := range slices.SortedStableFunc(slices.Values(t.reached), func(a, b simulation.Event) int { return b.Count - a.Count }) {
		if fmt.Fprintf(out, "%7d  %s\n", e.Count, e.Name); e.Count == 0 {
			missed = append(missed, e.Name)
		}
	}
	slices.Sort(t.answered)
	fmt.Fprintf(out, "\n%d seeds in %v of CPU time, %d failed; a median of %d answered requests\n",
		t.seeds, t.cpu.Round(time.Second), len(t.failures), t.answered[t.seeds/2])
	return missed
}
