package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	moveMemoryLimit = 512 << 20
	// moverInterval is the time between two puts by the client of an etcd.
	moverInterval = 100 * time.Millisecond
)

// mover is an etcd of one member, with a client that keeps writing.
type mover struct {
	name, source string
	tenant       client
	// target is where the client writes. turn is held during each put.
	turn   sync.Mutex
	target client
	puts   int64
}

// measureMoves times a quiet tenant before, while and after many etcds move in at once. It fails if any request
// does, if a write is lost, or if the moves slow that tenant down too much.
func measureMoves(ctx context.Context, o options) error {
	o.tenants, o.serverFlags = o.moves+1, []string{"--memory-limit-bytes", fmt.Sprint(moveMemoryLimit)}
	c, err := startShared(ctx, o)
	if err != nil {
		return err
	}
	defer c.Stop()
	movers, stop, err := startMovers(ctx, o, c)
	defer stop()
	if err != nil {
		return err
	}
	syscall.Sync() // Writing back the etcds' data would otherwise slow the baseline.
	var running sync.WaitGroup
	defer running.Wait()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	q, err := startQuiet(ctx, c.tenants[o.moves], &running)
	if err != nil {
		return err
	}
	for _, m := range movers {
		running.Go(func() { fail(fmt.Errorf("the client of %s: %w", m.name, m.write(ctx, o))) })
	}

	var pauses harness.Samples
	rest := func() error { return harness.Pause(ctx, o.period/2) }
	var p99 [3]float64
	for i, phase := range []struct {
		name string
		run  func() error
	}{
		{"before", rest},
		{"moving", func() error {
			return harness.Together(ctx, len(movers), func(ctx context.Context, i int) error { return movers[i].move(ctx, o, c, &pauses) })
		}},
		{"after", rest},
	} {
		if p99[i], err = q.during(ctx, c, phase.name, phase.run); err != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
	for _, m := range movers {
		err = errors.Join(err, m.verify(ctx, o))
	}
	fail(nil)
	running.Wait()
	fmt.Printf("%d moves of %d keys: %.1fx the p99 before, and %.1fx that after; their pauses: %s\n", o.moves, o.keys, p99[1]/p99[0], p99[1]/p99[2], pauses.Take().Summary())
	if o.maxSlowdown > 0 && p99[1] > o.maxSlowdown*p99[0] {
		err = errors.Join(err, fmt.Errorf("the p99 is %.1fx", p99[1]/p99[0]))
	}
	return errors.Join(append(q.failures[:min(len(q.failures), 1)], q.lost, err)...)
}

// startMovers starts and fills the etcds. They do not sync, because real ones would not share the cluster's disk.
// stop is needed after an error too.
func startMovers(ctx context.Context, o options, c *sharedCluster) (movers []*mover, stop func(), err error) {
	etcds, movers := make([]*harness.Cluster, o.moves), make([]*mover, o.moves)
	stop = func() {
		for _, etcd := range etcds {
			if etcd != nil {
				etcd.Stop()
			}
		}
	}
	binary, err := harness.Binary(harness.Etcd, o.hawser)
	if err != nil {
		return nil, stop, err
	}
	return movers, stop, harness.Together(ctx, o.moves, func(ctx context.Context, i int) (err error) {
		if etcds[i], err = harness.Start(ctx, processes.Options{Binary: binary, Dir: o.dir, Members: 1, Flags: []string{"--unsafe-no-fsync"}}); err != nil {
			return err
		}
		movers[i] = &mover{name: tenantName(i), source: etcds[i].Members[0].Client, tenant: c.tenants[i], target: client{conn: etcds[i].Conns[0]}}
		return fill(ctx, []client{movers[i].target}, o.keys, o.valueBytes)
	})
}

// during sends the quiet tenant's requests while run does, prints their figures, and returns their p99 in milliseconds.
func (q *quietTenant) during(ctx context.Context, c *sharedCluster, name string, run func() error) (p99 float64, err error) {
	for _, m := range c.Members {
		if err := m.ResetPeak(); err != nil {
			return 0, err
		}
	}
	before, err := c.Usages()
	if err != nil {
		return 0, err
	}
	began := time.Now()
	sending, stop := context.WithCancel(ctx)
	var sender sync.WaitGroup
	sender.Go(func() { harness.AtRate(sending, quietRate, func(i int, due time.Time) { q.request(ctx, i, due) }) })
	err = run()
	stop()
	sender.Wait()
	after, usageErr := c.Usages()
	took := q.samples.Take()
	fmt.Printf("%-6s %5.1f s, %5.1f s of CPU, peak memory of a member %.0f of %d MiB; the quiet tenant: %s\n", name, time.Since(began).Seconds(),
		(after.Sum().CPU - before.Sum().CPU).Seconds(), after.PeakMiB(), moveMemoryLimit>>20, took.Summary())
	return took.Millis(0.99), errors.Join(err, usageErr)
}

// write puts one key until that fails or ctx ends.
func (m *mover) write(ctx context.Context, o options) (err error) {
	for pause := rand.N(moverInterval); err == nil; pause = moverInterval {
		if err = harness.Pause(ctx, pause); err == nil {
			m.turn.Lock()
			_, err = pb.NewKVClient(m.target).Put(ctx, &pb.PutRequest{Key: key(0), Value: harness.Value(o.valueBytes)})
			m.puts++
			m.turn.Unlock()
		}
	}
	return err
}

// move runs the commands of the guide, and moves the client between them.
func (m *mover) move(ctx context.Context, o options, c *sharedCluster, pauses *harness.Samples) error {
	var status struct {
		Promotion struct {
			PauseMs int64 `json:"pause_ms"`
		}
	}
	hawser := func(args ...string) error {
		var stderr strings.Builder
		// Twenty programs that start at once fill a small machine. An operator would run them on another.
		args = append([]string{"-n", "19", o.hawser}, args...)
		cmd := exec.CommandContext(ctx, "nice", append(args, "--endpoints", c.Members[0].Client, "--user", "root:"+password, "--dial-timeout", "30s", "-o", "json")...)
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil {
			return fmt.Errorf("%s: %w: %s", args, err, &stderr)
		}
		return json.Unmarshal(out, &status)
	}
	if err := hawser("tenant", "follow", m.name, "--source", m.source, "--forward", "--wait"); err != nil {
		return err
	}
	m.turn.Lock()
	m.target = m.tenant
	m.turn.Unlock()
	// The flag skips the idle wait for etcd's clients, which would dilute the percentile of this phase.
	err := hawser("tenant", "promote", m.name, "--allow-direct-clients")
	pauses.Add(time.Duration(status.Promotion.PauseMs) * time.Millisecond)
	return err
}

// verify checks that the tenant has all keys, and each put once.
func (m *mover) verify(ctx context.Context, o options) error {
	m.turn.Lock()
	defer m.turn.Unlock()
	got, err := pb.NewKVClient(m.tenant).Range(ctx, &pb.RangeRequest{Key: key(0), RangeEnd: []byte{0}, Limit: 1, KeysOnly: true})
	if err == nil && (got.Count != int64(o.keys) || got.Kvs[0].Version != 1+m.puts) {
		err = fmt.Errorf("after %d puts, %s has {%v}", m.puts, m.name, got)
	}
	return err
}
