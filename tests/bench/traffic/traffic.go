// Package traffic counts the TCP packets and bytes that the members of a cluster exchange.
package traffic

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	rangesPerNode = 4
	valueBytes    = 2000
	// keysPerRange gives the planner something to balance.
	keysPerRange = 32
	// A range is quiesced after 30 s without a write, so each is written after keepActive.
	keepActive = 10 * time.Second
)

// BetweenMembers runs its clusters at once, since counts hardly depend on the machine's load. The leaders get Sizes.Settle to
// spread, and the ranges Sizes.Period to quiesce. Each count takes Sizes.Time, with Sizes.Rate calls a second.
func BetweenMembers(ctx context.Context, r *harness.Run) error {
	specs := []harness.Spec{{Name: harness.Etcd}}
	for _, members := range []int{3, 12} {
		spec := harness.Spec{Name: fmt.Sprint(members, " members"), Members: members, HawserFlags: []string{"--replicas", "3"}}
		for i := 1; i < rangesPerNode*members; i++ {
			spec.Splits = append(spec.Splits, key(rangesPerNode*members, i))
		}
		specs = append(specs, spec)
	}
	return r.AtOnce(ctx, specs, func(all []*harness.Cluster) error {
		return harness.Together(ctx, len(all), func(ctx context.Context, i int) error {
			c := cluster{all[i], r, rangesPerNode * len(all[i].Members)}
			if err := c.measure(ctx); err != nil {
				return fmt.Errorf("%s: %w", c.Name, err)
			}
			return nil
		})
	})
}

// key returns the ith key. Successive keys are in successive ranges, and the first ones start them.
func key(ranges, i int) []byte { return fmt.Appendf(nil, "%05d/%02d", i%ranges, i/ranges%keysPerRange) }

// cluster is one of the clusters. etcd gets the same keys as Hawser, and has no ranges.
type cluster struct {
	*harness.Cluster
	run    *harness.Run
	ranges int
}

// conn returns the connection for the ith call. Over time, each member is used for each range.
func (c cluster) conn(i int) *grpc.ClientConn { return c.Pool.Conn(i + i/c.ranges) }

func (c cluster) put(ctx context.Context, i int) error {
	return harness.Put(ctx, c.conn(i), key(c.ranges, i), valueBytes)
}

func (c cluster) putTwo(ctx context.Context, i int) error {
	return harness.PutTwo(ctx, c.conn(i), key(c.ranges, i), key(c.ranges, i+c.ranges/2), valueBytes)
}

func (c cluster) measure(ctx context.Context) error {
	if err := c.prepare(ctx); err != nil {
		return err
	}
	idle, _, err := c.count(ctx, nil)
	if err != nil {
		return err
	}
	for _, load := range []struct {
		name string
		call func(context.Context, int) error
	}{
		{"Bytes through the busiest node for a put of 2 KB", c.put},
		{"The same for a transaction of two such puts", c.putTwo},
	} {
		used, calls, err := c.count(ctx, load.call)
		if err != nil {
			return err
		}
		var busiest float64
		for i := range used {
			busiest = max(busiest, (used[i].Bytes-idle[i].Bytes)/calls)
		}
		c.run.Show(c.Name, load.name, busiest, "")
	}
	if err := harness.Pause(ctx, c.run.Period); err != nil {
		return err
	}
	if idle, _, err = c.count(ctx, nil); err != nil {
		return err
	}
	var packets []float64
	for _, v := range idle {
		packets = append(packets, v.Packets)
	}
	c.run.Show(c.Name, "Packets per second of the median node, when the ranges have long been idle", harness.Median(packets), "")
	c.run.Show(c.Name, "The same on the busiest node", slices.Max(packets), "")
	return nil
}

// prepare fills the ranges and spreads them. It ends with writes, so that all ranges are active.
func (c cluster) prepare(ctx context.Context) error {
	puts := func(n int) error {
		return harness.Each(ctx, 16, n, func(ctx context.Context, _, i int) error { return c.put(ctx, i) })
	}
	if err := puts(c.ranges * keysPerRange); err != nil {
		return err
	}
	if c.Name != harness.Etcd {
		if err := c.rebalance(ctx); err != nil {
			return fmt.Errorf("rebalance: %w", err)
		}
	}
	// Only active ranges have leaders that can be placed.
	for range c.run.Settle / keepActive {
		if err := errors.Join(puts(c.ranges), harness.Pause(ctx, keepActive)); err != nil {
			return err
		}
	}
	if err := puts(c.ranges * len(c.Members)); err != nil {
		return err
	}
	return harness.Pause(ctx, time.Second)
}

// rebalance runs Hawser's planner until the cluster is balanced.
func (c cluster) rebalance(ctx context.Context) error {
	// The nodes report the sizes of their replicas once a second.
	if err := harness.Pause(ctx, 3*time.Second); err != nil {
		return err
	}
	for poll := false; ; poll = true {
		job, err := c.Admin().Rebalance(ctx, &adminpb.RebalanceRequest{Poll: poll})
		if err != nil || job.State != adminpb.JobProgress_STATE_RUNNING {
			return err
		}
		if err := harness.Pause(ctx, time.Second); err != nil {
			return err
		}
	}
}

// count returns what each member exchanges in a second, and the calls in a second. If call is nil, the cluster idles.
func (c cluster) count(ctx context.Context, call func(context.Context, int) error) (used []harness.Volume, calls float64, _ error) {
	before, err := harness.ReadSockets(ctx, c.Members)
	if err != nil {
		return nil, 0, err
	}
	began := time.Now()
	var made harness.Measured
	if call == nil {
		err = harness.Pause(ctx, c.run.Time)
	} else {
		made, err = harness.Pace(ctx, c.run.Rate, c.run.Time, call)
	}
	if err != nil {
		return nil, 0, err
	}
	after, err := harness.ReadSockets(ctx, c.Members)
	seconds, byPid := time.Since(began).Seconds(), after.Since(before)
	for _, m := range c.Members {
		v := byPid[m.Pid()]
		used = append(used, harness.Volume{Packets: v.Packets / seconds, Bytes: v.Bytes / seconds})
	}
	return used, float64(made.Operations) / seconds, err
}
