package main

import (
	"context"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

func footprintOfTenants(ctx context.Context, o options) error {
	c, err := startShared(ctx, o)
	if err != nil {
		return err
	}
	defer c.Stop()
	return footprint(ctx, o, "hawser", c.tenants, c.Cluster)
}

func footprintOfEtcds(ctx context.Context, o options) error {
	var clusters []*harness.Cluster
	var clients []client
	for range o.etcds {
		c, err := start(ctx, o, "etcd")
		if err != nil {
			return err
		}
		defer c.Stop()
		clusters, clients = append(clusters, c), append(clients, client{conn: c.Conns[0]})
	}
	return footprint(ctx, o, "etcd", clients, clusters...)
}

// footprint prints the memory and CPU of all servers, divided by the number of clients.
func footprint(ctx context.Context, o options, system string, clients []client, clusters ...*harness.Cluster) error {
	if err := fill(ctx, clients, o.keys, o.valueBytes); err != nil {
		return err
	}
	r := &residents{clients: clients, period: o.period}
	return r.during(ctx, func(ctx context.Context) error {
		for _, state := range []string{"compacting", "idle"} {
			r.compacting.Store(state == "compacting")
			// One period reaches every client, and in the next the nodes follow.
			before, err := usageAfter(ctx, 2*o.period, clusters...)
			if err != nil {
				return err
			}
			after, err := usageAfter(ctx, o.period, clusters...)
			if err != nil {
				return err
			}
			n := float64(len(clients))
			fmt.Printf("%s, %s, per tenant: %.2f MiB resident, %.2f MiB anonymous, %.3f ms of CPU per second\n", system, state,
				float64(after.ResidentBytes)/(1<<20)/n, float64(after.AnonymousBytes)/(1<<20)/n, 1000*float64(after.CPU-before.CPU)/float64(o.period)/n)
		}
		return nil
	})
}

// usageAfter waits, and then adds up what the members of the clusters have used.
func usageAfter(ctx context.Context, wait time.Duration, clusters ...*harness.Cluster) (processes.Usage, error) {
	if err := harness.Pause(ctx, wait); err != nil {
		return processes.Usage{}, err
	}
	var all harness.Usages
	for _, c := range clusters {
		members, err := c.Usages()
		if err != nil {
			return processes.Usage{}, err
		}
		all = append(all, members...)
	}
	return all.Sum(), nil
}
