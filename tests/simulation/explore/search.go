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

// run abandons the worlds that are still running when it returns.
func (s *search) run() *tally {
	type result struct {
		failure
		stats simulation.Stats
		took  time.Duration
	}
	type start struct {
		simulation.Case
		at  time.Time
		cpu time.Duration
	}
	var running []start
	t, results := newTally(), make(chan result, s.workers)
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
				began := time.Now()
				stats, err := s.sim(c)
				results <- result{failure{c, err}, stats, time.Since(began)}
			}()
		}
		select {
		case r := <-results:
			running = slices.DeleteFunc(running, func(s start) bool { return s.Seed == r.Seed })
			t.add(r.Case, r.stats, r.took)
			if r.err != nil {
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
