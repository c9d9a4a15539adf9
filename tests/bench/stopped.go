package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/connectivity"
)

// These works measure what a client costs the writers after it has stopped reading a watch of all keys. Two servers of
// one target get the same puts in short turns. Each has that client for half of the run, which cancels a lasting
// difference between them. In stoppedBesideName, both also have a watcher that reads.
const (
	stoppedName       = "stopped"
	stoppedBesideName = "stopped-beside"
)

const (
	// stoppedTurnPuts take about 50 ms. A block is so many turns of each server, and gives one pair of ratios.
	stoppedTurnPuts   = 500
	stoppedBlockTurns = 10
	// In the first blocks of a half, which are not kept, the server finds that the client has stopped and ends its feeds.
	stoppedFirstBlocks = 8
)

func watchOfEverything() *pb.WatchCreateRequest {
	return &pb.WatchCreateRequest{Key: []byte(keyPrefix), RangeEnd: prefixEnd(), PrevKv: true}
}

// runStopped adds a result for each half of the run. The Extra of both compares the servers over the whole run.
func (b *bench) runStopped(ctx context.Context, t target, name string) error {
	blocks := (b.Turns + 1) / 2
	var pair [2]*watchedServer
	var readers []*watchers
	for i := range pair {
		s, err := b.startWatched(ctx, t, stoppedTurnPuts)
		if err != nil {
			return err
		}
		defer s.Stop()
		if pair[i] = s; name == stoppedBesideName {
			w := startWatchers(ctx, s.pool, 1, []*pb.WatchCreateRequest{watchOfEverything()}, 2*(blocks+stoppedFirstBlocks)*stoppedBlockTurns*stoppedTurnPuts)
			defer w.close()
			readers = append(readers, w)
		}
	}
	var rates, cpus []float64
	var halves []*result
	for half := range 2 {
		b.current = progress{work: name, target: t.name, round: half + 1}
		r, err := b.besideStopped(ctx, pair, blocks, func(rate, cpu float64) { rates, cpus = append(rates, rate), append(cpus, cpu) })
		if err != nil {
			return err
		}
		halves = append(halves, r)
		slices.Reverse(pair[:])
	}
	for _, w := range readers {
		if err := w.wait(b.WorkLimit); err != nil {
			return err
		}
	}
	extra := map[string]float64{}
	extra["rate, % change"], extra["rate, % standard error"] = percentChange(rates)
	extra["CPU per put, % change"], extra["CPU per put, % standard error"] = percentChange(cpus)
	for _, r := range halves {
		r.ClientMicros /= 2 // it has written to both
		r.Extra = extra
		b.add(r)
	}
	return nil
}

// besideStopped runs blocks while the second server has a stopped client, and returns that server's result.
// It calls compared with the ratios of each block.
func (b *bench) besideStopped(ctx context.Context, pair [2]*watchedServer, blocks int, compared func(rate, cpu float64)) (*result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	own, err := pair[1].Connect(pair[1].Entries(), 1)
	if err != nil {
		return nil, err
	}
	stream, err := openWatch(ctx, own[0], watchOfEverything())
	if err != nil {
		return nil, err
	}
	var f frame
	if err := stream.RecvMsg(&f); err != nil || !f.created || f.canceled {
		return nil, fmt.Errorf("the watch was not created: %+v, %v", f, err)
	}
	for range stoppedFirstBlocks {
		if _, _, err := stoppedBlock(ctx, pair, &measured{}); err != nil {
			return nil, err
		}
	}
	return b.measure(pair[1].server, func() (*measured, error) {
		var sum measured
		for range blocks {
			rate, cpu, err := stoppedBlock(ctx, pair, &sum)
			if err != nil {
				return nil, err
			}
			compared(rate, cpu)
		}
		if own[0].GetState() != connectivity.Ready {
			return nil, errors.New("the stopped client lost its connection, so it was not measured throughout")
		}
		slices.Sort(sum.latencies)
		return &sum, nil
	})
}

// stoppedBlock returns the second server's rate and CPU time as multiples of the first's, and adds its turns to sum.
// The CPU time includes what a server does during the other's turns.
func stoppedBlock(ctx context.Context, pair [2]*watchedServer, sum *measured) (rate, cpu float64, _ error) {
	var elapsed, used [2]time.Duration
	addUsed := func(sign time.Duration) error {
		for i, s := range pair {
			u, err := s.Usages()
			if err != nil {
				return err
			}
			used[i] += sign * u.Sum().CPU
		}
		return nil
	}
	if err := addUsed(-1); err != nil {
		return 0, 0, err
	}
	for turn := range 2 * stoppedBlockTurns {
		i := turn % 2
		m, err := pair[i].write(ctx, stoppedTurnPuts)
		if err != nil {
			return 0, 0, err
		}
		if elapsed[i] += m.elapsed; i == 1 {
			sum.latencies, sum.elapsed = append(sum.latencies, m.latencies...), sum.elapsed+m.elapsed
		}
	}
	err := addUsed(1)
	return float64(elapsed[0]) / float64(elapsed[1]), float64(used[1]) / float64(used[0]), err
}

// percentChange returns by how many percent the geometric mean of ratios is above 1, and its standard error.
func percentChange(ratios []float64) (change, standardError float64) {
	n := float64(len(ratios))
	var mean, squares float64
	for _, r := range ratios {
		mean += math.Log(r) / n
	}
	for _, r := range ratios {
		squares += math.Pow(math.Log(r)-mean, 2)
	}
	return 100 * math.Expm1(mean), 100 * math.Sqrt(squares/max(1, n-1)/n)
}
