package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// windows is the number of parts of a period that get a p99 of their own, so that a long
// measurement does not hide a short disturbance.
const windows = 4

// measureRemoval times the requests of all tenants before and after a large one is removed. The call
// returns long before the nodes have done its work, so three periods after it count.
func measureRemoval(ctx context.Context, o options) error {
	o.keys = max(o.keys/10, 1) // for a shorter setup
	c, err := startShared(ctx, o)
	if err != nil {
		return err
	}
	defer c.Stop()
	name := tenantName(o.tenants/2) + "-large" // it shares ranges with others at both ends
	large, err := c.addTenant(ctx, name, 0)
	if err != nil {
		return err
	}
	if err := fill(ctx, []client{large}, o.removedKeys, o.valueBytes); err != nil {
		return err
	}
	if err := fill(ctx, c.tenants, o.keys, o.valueBytes); err != nil {
		return err
	}
	// It never compacts, and must not postpone the removal of old versions until it is gone.
	if _, err := adminpb.NewTenantsClient(c.root).SetTenant(ctx, &adminpb.SetTenantRequest{Name: name, RetentionSeconds: int64(o.period / time.Second)}); err != nil {
		return err
	}
	r := &residents{clients: c.tenants, period: o.period}
	r.compacting.Store(true)
	return r.during(ctx, func(ctx context.Context) error {
		if err := harness.Pause(ctx, 2*o.period); err != nil {
			return err
		}
		if err := timeNeighbours(ctx, o, c, "before the removal", 1, name); err != nil {
			return err
		}
		return harness.Together(ctx, 2, func(ctx context.Context, i int) error {
			if i == 0 {
				return remove(ctx, c.root, name, o.removedKeys)
			}
			return timeNeighbours(ctx, o, c, "from the removal on", 3, name)
		})
	})
}

func remove(ctx context.Context, root client, name string, keys int) error {
	began, deleted := time.Now(), int64(0)
	for done := false; !done; {
		resp, err := adminpb.NewTenantsClient(root).RemoveTenant(ctx, &adminpb.RemoveTenantRequest{Name: name, DeleteKeys: true})
		if err != nil {
			return err
		}
		done, deleted = resp.Done, deleted+resp.DeletedKeys
	}
	if deleted != int64(keys) {
		return fmt.Errorf("deleted %d keys, want %d", deleted, keys)
	}
	fmt.Printf("removed a tenant with %d keys in %s\n", deleted, time.Since(began).Round(time.Millisecond))
	return nil
}

// timeNeighbours sends puts and gets of random tenants in turn, and times each from when it was due.
// It also prints what is then stored of the large tenant, which shows whether the work is over.
func timeNeighbours(ctx context.Context, o options, c *sharedCluster, when string, periods int, large string) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	sending, stop := context.WithTimeout(ctx, time.Duration(periods)*o.period)
	defer stop()
	began, samples := time.Now(), make([]harness.Samples, periods*windows)
	harness.AtRate(sending, o.rate, func(i int, due time.Time) {
		kv, k := pb.NewKVClient(c.tenants[rand.N(len(c.tenants))]), key(rand.N(o.keys))
		var err error
		if i%2 == 0 {
			_, err = kv.Put(ctx, &pb.PutRequest{Key: k, Value: randomValue(o.valueBytes)})
		} else {
			_, err = kv.Range(ctx, &pb.RangeRequest{Key: k})
		}
		if err != nil {
			fail(err)
		}
		samples[min(int(due.Sub(began)*windows/o.period), len(samples)-1)].Add(time.Since(due))
	})
	if err := context.Cause(ctx); err != nil {
		return err
	}
	usage, err := adminpb.NewAdminClient(c.root).Usage(ctx, &adminpb.UsageRequest{Prefix: []byte(prefixOf(large))})
	if err != nil {
		return err
	}
	var all []time.Duration
	var p99s []float64
	for i := range samples {
		window := samples[i].Take()
		all, p99s = append(all, window...), append(p99s, window.Millis(0.99))
	}
	fmt.Printf("%s: %s; p99 of each %s: %.1f, at worst %.1f ms; the large tenant's prefix then has %d MiB\n",
		when, harness.Sorted(all).Summary(), o.period/windows, p99s, slices.Max(p99s), usage.Root.GetBytes()>>20)
	return nil
}
