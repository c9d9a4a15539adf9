package scaling

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// This file has the sections in which the members' CPU is the bottleneck.

// The part of a core that a rationed member has. Behind a proxy it is less, since the proxies need the rest of the machine.
const directShare, proxiedShare = 0.09, 0.07

// clientsPerMember is 64, except with few keys, over which so many clients would only conflict.
func clientsPerMember(keys int) int { return min(64, max(keys/250, 1)) }

var smallPuts = work{name: "Puts of 256 B", request: put, valueBytes: 256}

// cappedWorks are the rows of CappedCPU. Each change of the share or of the values' size takes time, so there is only one.
var cappedWorks = []work{
	{name: "Through a proxy: puts of 256 B", request: put, valueBytes: 256, proxied: true},
	{name: "Through a proxy: gets", request: get, valueBytes: 256, proxied: true},
	{name: "Through a proxy: transactions of two small puts", request: putTwo, valueBytes: 256, proxied: true},
	smallPuts,
	{name: "Gets", request: get, valueBytes: 256},
	{name: "Transactions of two small puts", request: putTwo, valueBytes: 256},
	{name: "Guarded updates of 2 KB, with three watchers", request: update, valueBytes: 2048, watchers: 3},
}

// share returns the part of a core that each member has during the work.
func (w work) share() float64 {
	if w.proxied {
		return proxiedShare
	}
	return directShare
}

// rationable describes a cluster whose members have a whole core until restartWithQuota, so that the copies of a fill do not crawl.
func rationable(r *harness.Run) harness.Spec {
	return harness.Spec{Launcher: func(binary string) (string, error) { return Launcher(r.Dir, binary, 1) }}
}

// CappedCPU gives each member a small part of a core. The stores also hold Sizes.MB of large values, and
// the loads begin once no range has changed for Sizes.Settle.
func CappedCPU(ctx context.Context, r *harness.Run) error {
	spec := rationable(r)
	spec.Proxied, spec.Conns = true, 4
	r.Note("Each store also holds %d MiB of large values, which lie evenly among the %d keys of the requests.", r.MB, r.Keys)
	r.Note("Behind a proxy each member has %.0f%% of a core, and the proxy up to a whole one.", 100*proxiedShare)
	for range r.Rounds {
		if err := r.AtOnce(ctx, layouts(spec, 3, 9), func(all []*harness.Cluster) error { return measureCapped(ctx, r, all) }); err != nil {
			return err
		}
	}
	return nil
}

// measureCapped fills new clusters, and runs each of cappedWorks on them.
func measureCapped(ctx context.Context, r *harness.Run, all []*harness.Cluster) error {
	err := harness.Together(ctx, len(all), func(ctx context.Context, i int) error { return addBallast(ctx, all[i], r.MB, r.Settle) })
	if err != nil {
		return err
	}
	hawsers := slices.DeleteFunc(slices.Clone(all), func(c *harness.Cluster) bool { return c.Name == harness.Etcd })
	var share float64
	var valueBytes int
	for _, w := range cappedWorks {
		if r.Skips(w.name) {
			continue
		}
		// etcd does not look at its quota.
		if w.share() != share {
			if err := restartWithQuota(ctx, r.Dir, r.Hawser, w.share(), hawsers...); err != nil {
				return err
			}
		}
		if w.share() != share || w.valueBytes != valueBytes {
			if err := warmUp(ctx, r, all, w); err != nil {
				return err
			}
		}
		share, valueBytes = w.share(), w.valueBytes
		if err := saturateRationed(ctx, r, all, w); err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return nil
}

// warmUp stores the keys of a work, and reads them at full speed. A rationed member would need minutes to fill its
// caches and to grow its heap. It also waits for the ranges again, because a restart gives the planner new figures.
func warmUp(ctx context.Context, r *harness.Run, all []*harness.Cluster, w work) error {
	if err := fillKeys(ctx, all, r.Keys, w); err != nil {
		return err
	}
	return harness.Together(ctx, len(all), func(ctx context.Context, i int) error {
		conns := harness.Pool(all[i].Conns)
		err := harness.Each(ctx, clientsPerMember(r.Keys)*len(conns), r.Keys, func(ctx context.Context, client, key int) error {
			return harness.Retry(ctx, 100*time.Millisecond, func() error {
				_, err := harness.Get(ctx, conns.Conn(client), harness.Key(key))
				return err
			})
		})
		if err == nil && all[i].Name != harness.Etcd {
			_, err = awaitRestFor(ctx, all[i], r.Settle/4)
		}
		return err
	})
}

// saturateRationed is saturate while each member has the work's share. It also records how much of that they have used.
func saturateRationed(ctx context.Context, r *harness.Run, all []*harness.Cluster, w work) error {
	var members []*processes.Member
	for _, c := range all {
		members = append(members, c.Members...)
	}
	var rationing sync.WaitGroup
	rationed, release := context.WithCancelCause(ctx)
	rationing.Go(func() { release(Ration(rationed, w.share(), members)) })
	cores, err := saturate(rationed, r, all, w, clientsPerMember(r.Keys))
	release(nil)
	rationing.Wait()
	for i := 0; err == nil && i < len(all); i++ {
		err = recordMembers(ctx, r, all[i], w, cores[i])
	}
	return err
}

// recordMembers records the percentage of its share that each member has used, in columns that are numbered from
// the busiest on, and the number of ranges.
func recordMembers(ctx context.Context, r *harness.Run, c *harness.Cluster, w work, cores []float64) error {
	row := w.name + "; " + c.Name
	slices.Sort(cores)
	slices.Reverse(cores)
	for i, used := range cores {
		r.Show(strconv.Itoa(i+1), row, math.Round(100*used/w.share()), "")
	}
	if c.Name == harness.Etcd {
		return nil
	}
	list, err := c.Admin().ListRanges(ctx, &adminpb.ListRangesRequest{})
	if err != nil {
		return fmt.Errorf("ranges of %s: %w", c.Name, err)
	}
	layout, _ := layoutOf(list)
	harness.Say("%s: %s", c.Name, layout)
	r.Show("Ranges", row, float64(len(list.Ranges)), "")
	return nil
}

// RelativeRate is the figure of LargeBesideTiny.
const RelativeRate = "Puts with a large store, relative to a tiny one"

// LargeBesideTiny compares the puts of CappedCPU on two clusters of nine members, one of which also holds Sizes.MB.
func LargeBesideTiny(ctx context.Context, r *harness.Run) error {
	spec := layouts(rationable(r), 9)[1]
	spec.Flags = slowTimers
	return eachWork(ctx, r, []harness.Spec{spec.Named("large"), spec.Named("tiny")}, []work{smallPuts}, func(all []*harness.Cluster, w work) error {
		if err := fillAndRest(ctx, all[0], r.MB); err != nil {
			return err
		}
		if err := restartWithQuota(ctx, r.Dir, r.Hawser, w.share(), all...); err != nil {
			return err
		}
		if err := saturateRationed(ctx, r, all, w); err != nil {
			return err
		}
		large, _ := r.Values("large", w.name)
		tiny, _ := r.Values("tiny", w.name)
		r.Compare(harness.Hawser, RelativeRate, 100*harness.Median(large)/harness.Median(tiny), "% of the puts"+harness.PerSecond)
		return nil
	})
}
