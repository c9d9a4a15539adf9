package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	// writers each put a random key at a time, so that a pause of any range soon stops one of them.
	writers = 16
	// healthTimeout is etcdctl's default --command-timeout.
	healthTimeout = 5 * time.Second
	// stepLimit bounds each step of the procedure, and each write.
	stepLimit = 10 * time.Minute
)

// rollingRestart restarts each member as docs/operations.md says, and prints the longest write
// pause of each step. Every member misses o.away puts.
func rollingRestart(ctx context.Context, c *processes.Cluster, o *options) error {
	all, err := client(c.Members)
	if err != nil {
		return err
	}
	defer all.Close()
	if err := load(ctx, all, o); err != nil {
		return err
	}
	var meter pauseMeter
	stop := meter.write(ctx, all, o)
	defer stop()
	var longest time.Duration
	step := func(what string, do func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(ctx, stepLimit)
		defer cancel()
		began := time.Now()
		if err := do(ctx); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
		pause, puts, retries := meter.take()
		longest = max(longest, pause)
		fmt.Printf("%-24s %8s, %6d puts, %3d retried, longest pause %s\n",
			what, time.Since(began).Round(10*time.Millisecond), puts, retries, pause.Round(time.Millisecond))
		return nil
	}
	idle := func(ctx context.Context) error { return harness.Pause(ctx, o.span) }
	err = step("before", func(ctx context.Context) error { return errors.Join(idle(ctx), awaitHealth(ctx, c)) })
	for _, m := range c.Members {
		if err == nil {
			err = step(m.Name+" stops", m.Terminate)
		}
		if err == nil {
			err = step(m.Name+" misses writes", func(ctx context.Context) error { return fill(ctx, all, o, o.away) })
		}
		if err == nil {
			err = step(m.Name+" becomes healthy", func(ctx context.Context) error {
				if err := m.Start(); err != nil {
					return err
				}
				return awaitHealth(ctx, c)
			})
		}
	}
	if err == nil {
		err = step("after", func(ctx context.Context) error { defer stop(); return idle(ctx) })
	}
	if err != nil {
		return err
	}
	fmt.Printf("%s: longest write pause %s, with %d MB stored and %d MB missed by each member\n",
		o.server, longest.Round(time.Millisecond), o.keys*o.valueBytes/1e6, o.away*o.valueBytes/1e6)
	return c.Ended()
}

// awaitHealth repeats what `etcdctl endpoint health --cluster` does until every member passes.
func awaitHealth(ctx context.Context, c *processes.Cluster) error {
	for {
		err := harness.Together(ctx, len(c.Members), func(ctx context.Context, i int) error { return probeHealth(ctx, c.Members[i]) })
		if err == nil || ctx.Err() != nil || c.Ended() != nil {
			return errors.Join(err, c.Ended())
		}
	}
}

func probeHealth(ctx context.Context, m *processes.Member) error {
	c, err := client([]*processes.Member{m})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	_, err = c.Get(ctx, "health")
	return err
}

// pauseMeter measures how long puts take, including their retries. A put counts in the step in
// which it succeeds.
type pauseMeter struct {
	mu            sync.Mutex
	longest       time.Duration
	puts, retried int
}

// write starts the writers. stop waits for their last puts.
func (p *pauseMeter) write(ctx context.Context, c *clientv3.Client, o *options) (stop func()) {
	running, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	gap := time.Second / time.Duration(o.rate)
	for i := range writers {
		all.Go(func() {
			<-time.After(time.Duration(i) * gap)
			for running.Err() == nil {
				next := time.After(writers * gap)
				p.put(ctx, c, o.key(), o.value())
				<-next
			}
		})
	}
	return func() { cancel(); all.Wait() }
}

func (p *pauseMeter) put(ctx context.Context, c *clientv3.Client, key, value string) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	began, retried := time.Now(), 0
	for {
		if _, err := c.Put(ctx, key, value); err == nil || ctx.Err() != nil {
			break
		}
		retried = 1
		<-time.After(10 * time.Millisecond)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.longest, p.puts, p.retried = max(p.longest, time.Since(began)), p.puts+1, p.retried+retried
}

// take returns the figures since the last call.
func (p *pauseMeter) take() (longest time.Duration, puts, retried int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	longest, puts, retried = p.longest, p.puts, p.retried
	p.longest, p.puts, p.retried = 0, 0, 0
	return longest, puts, retried
}
