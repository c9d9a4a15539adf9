package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// randomName is the work that puts random existing keys. All targets run at once and take the load
// in short turns, so that drift in the machine's speed affects them alike.
const randomName = "random"

const (
	turnLength  = 500 * time.Millisecond
	maxTurnPuts = 50_000
	// settleRate keeps every range awake.
	settleRate = 50
	// warmUpLength is enough for a node to leave its idle mode.
	warmUpLength = 2 * time.Second
)

type randomOptions struct {
	RandomClients []int
	Turns         int
	RandomTxn     bool
	Settle, Idle  time.Duration
}

func (o *randomOptions) declare(flags *flag.FlagSet) {
	o.RandomClients = []int{16, 256}
	flags.Func("random-clients", "numbers of clients of the work random (default 16,256)", harness.Numbers(&o.RandomClients))
	flags.BoolVar(&o.RandomTxn, "random-txn", false, "the works random and serial send the transactions of txn2 instead of puts")
	flags.IntVar(&o.Turns, "turns", 24, "half seconds that each target gets for each of them, and blocks of 5,000 puts of the works stopped and stopped-beside")
	flags.DurationVar(&o.Settle, "settle", time.Minute, "time with a light load before that, in which Hawser places its leaders")
	flags.DurationVar(&o.Idle, "idle", 0, "time without load after that, at whose end memory is measured again")
}

// putRandom overwrites a random key, or two with -random-txn.
func (b *bench) putRandom(ctx context.Context, kv pb.KVClient, i int) error {
	if b.RandomTxn {
		return b.putDistant(ctx, kv, i)
	}
	_, err := kv.Put(ctx, &pb.PutRequest{Key: keyOf(rand.IntN(b.Keys)), Value: b.values.of(i)})
	return err
}

func (b *bench) runRandom(ctx context.Context) error {
	var all []*server
	for _, t := range b.targets {
		s, err := b.start(ctx, t)
		if err != nil {
			return err
		}
		defer s.Stop()
		b.current = progress{work: "fill", target: t.name, round: 1}
		if _, err := putWork(ctx, b, s, s.pool); err != nil {
			return err
		}
		all = append(all, s)
	}
	if err := b.settle(ctx, all); err != nil {
		return err
	}
	for _, clients := range b.RandomClients {
		b.Works = append(b.Works, fmt.Sprint(randomName, clients)) // a row of the report
		if err := b.alternate(ctx, all, clients); err != nil {
			return err
		}
	}
	return b.idle(ctx, all)
}

// idle adds the memory after a pause to the last result of each target.
func (b *bench) idle(ctx context.Context, all []*server) error {
	if b.Idle <= 0 {
		return nil
	}
	if err := harness.Pause(ctx, b.Idle); err != nil {
		return err
	}
	for i, r := range b.results[len(b.results)-len(all):] {
		used, err := all[i].Usages()
		if err != nil {
			return err
		}
		r.Extra = map[string]float64{"resident MiB when idle": float64(used.Sum().ResidentBytes) / (1 << 20)}
	}
	return nil
}

// settle applies a light load, under which Hawser's nodes enter their idle mode. So each target then
// gets one unmeasured turn of full load.
func (b *bench) settle(ctx context.Context, all []*server) error {
	if b.Settle <= 0 {
		return nil
	}
	stop := make(chan struct{})
	time.AfterFunc(b.Settle, func() { close(stop) })
	err := harness.Together(ctx, len(all), func(ctx context.Context, i int) error {
		_, err := openLoop(ctx, all[i].pool, 4, settleRate, stop, b.putRandom)
		return err
	})
	if err != nil {
		return err
	}
	for _, s := range all {
		if _, err := closedLoop(ctx, s.pool, slices.Max(b.RandomClients), maxTurnPuts, warmUpLength, b.putRandom); err != nil {
			return fmt.Errorf("%s: %w", s.target.name, err)
		}
	}
	return nil
}

// alternate adds one result per target. Its CPU time includes what it does between its turns.
func (b *bench) alternate(ctx context.Context, all []*server, clients int) error {
	sums, before := make([]measured, len(all)), make([]reading, len(all))
	own := make([]time.Duration, len(all))
	for i, c := range all {
		var err error
		if before[i], err = c.read(); err != nil {
			return err
		}
	}
	b.current = progress{work: fmt.Sprint(randomName, clients), target: all[0].target.name, round: 1}
	for range b.Turns {
		for i, c := range all {
			began := harness.OwnCPU()
			m, err := closedLoop(ctx, c.pool, clients, maxTurnPuts, turnLength, b.putRandom)
			if err != nil {
				return fmt.Errorf("%s: %w", c.target.name, err)
			}
			own[i] += harness.OwnCPU() - began
			sums[i].latencies, sums[i].elapsed = append(sums[i].latencies, m.latencies...), sums[i].elapsed+m.elapsed
		}
	}
	for i, c := range all {
		after, err := c.read()
		if err != nil {
			return err
		}
		slices.Sort(sums[i].latencies)
		b.current = progress{work: fmt.Sprint(randomName, clients), target: c.target.name, round: 1}
		b.add(b.resultOf(&sums[i], before[i], after, own[i]))
	}
	return nil
}
