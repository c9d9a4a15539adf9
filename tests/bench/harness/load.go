package harness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
)

// Together runs n tasks at once. The first error cancels the others and is returned.
func Together(ctx context.Context, n int, task func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var tasks sync.WaitGroup
	for i := range n {
		tasks.Go(func() {
			if err := task(ctx, i); err != nil {
				cancel(err)
			}
		})
	}
	tasks.Wait()
	return context.Cause(ctx)
}

// Each calls do for every i below total, from a number of clients that each have one call in
// flight. The first error ends it.
func Each(ctx context.Context, clients, total int, do func(ctx context.Context, client, i int) error) error {
	var next atomic.Int64
	return Together(ctx, clients, func(ctx context.Context, client int) error {
		for i := int(next.Add(1)) - 1; i < total && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
			if err := do(ctx, client, i); err != nil {
				return err
			}
		}
		return nil
	})
}

// AtRate starts calls on a schedule until ctx ends, whether or not earlier ones have returned, and
// then waits for them.
func AtRate(ctx context.Context, perSecond int, do func(i int, due time.Time)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for i, begin := 0, time.Now(); ; i++ {
		due := begin.Add(time.Duration(i) * time.Second / time.Duration(perSecond))
		if Pause(ctx, time.Until(due)) != nil {
			return
		}
		calls.Go(func() { do(i, due) })
	}
}

// Pause waits for a duration, and returns the cause if ctx has ended.
func Pause(ctx context.Context, d time.Duration) error {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// Retry repeats a step at an interval until it succeeds. If ctx ends first, the error includes the step's last one.
func Retry(ctx context.Context, interval time.Duration, step func() error) error {
	for {
		err := step()
		if err == nil {
			return nil
		}
		if ended := Pause(ctx, interval); ended != nil {
			return errors.Join(err, ended)
		}
	}
}

// Measured is the outcome of a load.
type Measured struct {
	Operations int
	Latencies  Latencies
	// Elapsed is the time under load. CPU is that of the cluster, which InTurns fills in.
	Elapsed, CPU time.Duration
}

// Rate returns the operations per second.
func (m Measured) Rate() float64 { return float64(m.Operations) / m.Elapsed.Seconds() }

// Micros returns the CPU time per operation, in microseconds.
func (m Measured) Micros() float64 { return m.CPU.Seconds() * 1e6 / float64(m.Operations) }

// Request is an operation of a load.
type Request func(ctx context.Context, conn *grpc.ClientConn) error

// Saturate has each client repeat a request for a duration, and at least once. The first error ends it.
func Saturate(ctx context.Context, p Pool, clients int, d time.Duration, request Request) (Measured, error) {
	begin := time.Now()
	each := make([][]time.Duration, clients)
	err := Together(ctx, clients, func(ctx context.Context, client int) error {
		for {
			sent := time.Now()
			if err := request(ctx, p.Conn(client)); err != nil {
				return err
			}
			each[client] = append(each[client], time.Since(sent))
			if time.Since(begin) >= d {
				return nil
			}
		}
	})
	elapsed := time.Since(begin)
	all := Sorted(slices.Concat(each...))
	return Measured{Operations: len(all), Latencies: all, Elapsed: elapsed}, err
}

// Pace starts requests at a rate for a duration, and waits for them. The first error ends it.
func Pace(ctx context.Context, perSecond int, d time.Duration, request func(ctx context.Context, i int) error) (Measured, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	sending, stop := context.WithTimeout(ctx, d)
	defer stop()
	var samples Samples
	AtRate(sending, perSecond, func(i int, due time.Time) {
		if err := request(ctx, i); err != nil {
			fail(err)
		}
		samples.Add(time.Since(due))
	})
	all := samples.Take()
	return Measured{Operations: len(all), Latencies: all, Elapsed: d}, context.Cause(ctx)
}

// InTurns gives running clusters a number of turns each, so that a drift of the machine's speed affects them alike.
// It returns the sum of each cluster's turns. The CPU time includes what a cluster does between them.
func InTurns(all []*Cluster, turns int, turn func(*Cluster) (Measured, error)) ([]Measured, error) {
	sums := make([]Measured, len(all))
	addCPU := func(sign time.Duration) error {
		for i, c := range all {
			used, err := c.Usages()
			if err != nil {
				return err
			}
			sums[i].CPU += sign * used.Sum().CPU
		}
		return nil
	}
	if err := addCPU(-1); err != nil {
		return nil, err
	}
	for n := range turns * len(all) {
		c, sum := all[n%len(all)], &sums[n%len(all)]
		m, err := turn(c)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", c.Name, err)
		}
		sum.Operations += m.Operations
		sum.Elapsed += m.Elapsed
		sum.Latencies = append(sum.Latencies, m.Latencies...)
	}
	for _, sum := range sums {
		slices.Sort(sum.Latencies)
	}
	return sums, addCPU(1)
}

// Measure runs a load on a cluster, and adds the cluster's CPU time to its outcome.
func (c *Cluster) Measure(load func() (Measured, error)) (Measured, error) {
	sums, err := InTurns([]*Cluster{c}, 1, func(*Cluster) (Measured, error) { return load() })
	if err != nil {
		return Measured{}, err
	}
	return sums[0], nil
}

// AwaitIdle waits for a period in which the cluster uses less than 5% of a core for each member.
func (c *Cluster) AwaitIdle(ctx context.Context, period time.Duration) error {
	for {
		m, err := c.Measure(func() (Measured, error) { return Measured{}, Pause(ctx, period) })
		if err != nil || m.CPU < time.Duration(len(c.Members))*period/20 {
			return err
		}
	}
}
