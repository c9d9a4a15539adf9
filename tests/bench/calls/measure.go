package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// row is one call through one interface.
type row struct {
	call, via    string
	clients      int
	etcd, hawser cost
}

// cost is the sum of a server's turns.
type cost struct {
	calls        int64
	elapsed, cpu time.Duration
}

func (c cost) rate() float64      { return float64(c.calls) / c.elapsed.Seconds() }
func (c cost) cpuMicros() float64 { return c.cpu.Seconds() * 1e6 / float64(c.calls) }
func (r row) cpuRatio() float64   { return r.hawser.cpuMicros() / r.etcd.cpuMicros() }

// measure lets etcd and Hawser take turns at a call. A server's CPU includes the other's turns, so work that it puts off counts.
func measure(ctx context.Context, o options, via string, c call, both [2]*server) (row, error) {
	ctx, cancel := context.WithCancel(ctx) // It ends the clients' streams.
	defer cancel()
	r := row{call: c.name, via: via, clients: min(o.clients, cmp.Or(c.maxClients, o.clients))}
	costs, steps := [2]*cost{&r.etcd, &r.hawser}, [2][]step{}
	for i, s := range both {
		steps[i] = make([]step, r.clients)
		err := harness.Together(ctx, r.clients, func(_ context.Context, n int) (err error) {
			if steps[i][n], err = c.prepare(ctx, s.client(c, n)); err != nil {
				return err
			}
			return steps[i][n]() // The first call makes the connection.
		})
		if err != nil {
			return r, fmt.Errorf("%s: %w", s.system, err)
		}
	}
	addCPU := func(sign time.Duration) error {
		for i, s := range both {
			for _, p := range s.Processes() {
				used, err := processes.CPUTime(p.Pid())
				if err != nil {
					return err
				}
				costs[i].cpu += sign * used
			}
		}
		return nil
	}
	if err := addCPU(-1); err != nil {
		return r, err
	}
	for turn := range 2 * o.turns {
		if i := turn % 2; ctx.Err() == nil {
			if err := costs[i].takeTurn(ctx, steps[i], o.turn); err != nil {
				return r, fmt.Errorf("%s: %w", both[i].system, err)
			}
		}
	}
	if err := cmp.Or(addCPU(1), ctx.Err()); err != nil || o.profiles == "" {
		return r, err
	}
	return r, profile(ctx, both[1], steps[1], filepath.Join(o.profiles, via+"-"+c.name+".pprof"))
}

// takeTurn repeats all steps side by side for a time, and each at least once.
func (c *cost) takeTurn(ctx context.Context, steps []step, length time.Duration) error {
	var calls atomic.Int64
	began := time.Now()
	err := harness.Together(ctx, len(steps), func(ctx context.Context, n int) error {
		for more := true; more; more = ctx.Err() == nil && time.Since(began) < length {
			if err := steps[n](); err != nil {
				return err
			}
			calls.Add(1)
		}
		return nil
	})
	c.calls += calls.Load()
	c.elapsed += time.Since(began)
	return err
}

// profile saves a CPU profile of the process that the clients call.
func profile(ctx context.Context, s *server, steps []step, file string) error {
	const length = 2 * time.Second
	return harness.Together(ctx, 2, func(ctx context.Context, i int) error {
		if i == 0 {
			return new(cost).takeTurn(ctx, steps, length)
		}
		return harness.SaveProfile(ctx, s.Entries()[0], fmt.Sprint("profile?seconds=", length.Seconds()), length, file)
	})
}

// printRows prints the worst ratio of CPU first.
func printRows(w io.Writer, rows []row) {
	if len(rows) == 0 {
		return
	}
	slices.SortFunc(rows, func(a, b row) int { return cmp.Compare(b.cpuRatio(), a.cpuRatio()) })
	fmt.Fprintln(w, "\n| Call | Interface | Clients | CPU | Rate | CPU of etcd, µs | Of Hawser | Rate of etcd | Of Hawser |\n|---|---|---|---|---|---|---|---|---|")
	for _, r := range rows {
		fmt.Fprintf(w, "| %s | %s | %d | %.2fx | %.2fx | %.1f | %.1f | %.0f | %.0f |\n", r.call, r.via, r.clients, r.cpuRatio(), r.hawser.rate()/r.etcd.rate(),
			r.etcd.cpuMicros(), r.hawser.cpuMicros(), r.etcd.rate(), r.hawser.rate())
	}
}
