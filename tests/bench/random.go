package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// randomName is the work that puts random existing keys. All targets run at once and take the load
// in short turns, so that drift in the machine's speed affects them alike.
const randomName = "random"

const (
	turnLength  = 500 * time.Millisecond
	maxTurnPuts = 50_000
	// settleRate keeps every range awake.
	settleRate = 50
)

type randomOptions struct {
	RandomClients []int
	Turns         int
	Settle        time.Duration
}

func (o *randomOptions) declare(flags *flag.FlagSet) {
	o.RandomClients = []int{16, 256}
	flags.Func("random-clients", "numbers of clients of the work random (default 16,256)", func(s string) error {
		o.RandomClients = nil
		for field := range strings.SplitSeq(s, ",") {
			n, err := strconv.Atoi(field)
			if err != nil || n < 1 {
				return fmt.Errorf("%q is not a positive number", field)
			}
			o.RandomClients = append(o.RandomClients, n)
		}
		return nil
	})
	flags.IntVar(&o.Turns, "turns", 24, "half seconds that each target gets for each of them")
	flags.DurationVar(&o.Settle, "settle", time.Minute, "time with a light load before that, in which Hawser places its leaders")
}

// contender is a running target.
type contender struct {
	*server
	pool pool
}

func (b *bench) putRandom(ctx context.Context, kv pb.KVClient, i int) error {
	_, err := kv.Put(ctx, &pb.PutRequest{Key: keyOf(rand.IntN(b.Keys)), Value: b.values.of(i)})
	return err
}

func (b *bench) runRandom(ctx context.Context) error {
	var all []contender
	for _, t := range b.targets {
		dir, err := os.MkdirTemp(b.Dir, t.name+"-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		s, err := t.start(ctx, dir)
		if err != nil {
			return err
		}
		defer s.stop()
		p, err := dial(s.addresses(), b.Conns)
		if err != nil {
			return err
		}
		defer p.close()
		if err := s.split(ctx); err != nil {
			return err
		}
		b.current = progress{work: "fill", target: t.name, round: 1}
		if _, err := putWork(ctx, b, s, p); err != nil {
			return err
		}
		all = append(all, contender{s, p})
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
	return nil
}

func (b *bench) settle(ctx context.Context, all []contender) error {
	if b.Settle <= 0 {
		return nil
	}
	stop, errs := make(chan struct{}), make(chan error)
	time.AfterFunc(b.Settle, func() { close(stop) })
	for _, c := range all {
		go func() {
			_, err := openLoop(ctx, c.pool, 4, settleRate, stop, b.putRandom)
			errs <- err
		}()
	}
	var err error
	for range all {
		err = errors.Join(err, <-errs)
	}
	return err
}

// alternate adds one result per target. Its CPU time includes what it does between its turns.
func (b *bench) alternate(ctx context.Context, all []contender, clients int) error {
	sums, before, eachBefore := make([]measured, len(all)), make([]usage, len(all)), make([][]time.Duration, len(all))
	own := make([]time.Duration, len(all))
	for i, c := range all {
		var err error
		if before[i], eachBefore[i], err = c.usage(); err != nil {
			return err
		}
	}
	b.current = progress{work: fmt.Sprint(randomName, clients), target: all[0].target.name, round: 1}
	for range b.Turns {
		for i, c := range all {
			began := ownCPU()
			m, err := closedLoop(ctx, c.pool, clients, maxTurnPuts, turnLength, b.putRandom)
			if err != nil {
				return fmt.Errorf("%s: %w", c.target.name, err)
			}
			own[i] += ownCPU() - began
			sums[i].latencies, sums[i].elapsed = append(sums[i].latencies, m.latencies...), sums[i].elapsed+m.elapsed
		}
	}
	for i, c := range all {
		after, each, err := c.usage()
		if err != nil {
			return err
		}
		slices.Sort(sums[i].latencies)
		b.current = progress{work: fmt.Sprint(randomName, clients), target: c.target.name, round: 1}
		b.add(b.resultOf(&sums[i], before[i], after, busiest(eachBefore[i], each), own[i]))
	}
	return nil
}
