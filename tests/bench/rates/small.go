// Package rates measures plain loads on etcd and on Hawser: their highest rates, their latencies and their costs.
package rates

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

const (
	smallBytes  = 256
	fewClients  = 16
	manyClients = 256
	// turn is how long one of several running clusters has the load.
	turn = 500 * time.Millisecond
)

// fillSmall stores Sizes.Keys small values in each cluster, with a put for each.
func fillSmall(ctx context.Context, r *harness.Run, all []*harness.Cluster) error {
	for _, c := range all {
		err := harness.Each(ctx, manyClients, r.Keys, func(ctx context.Context, client, i int) error {
			return harness.Put(ctx, c.Pool.Conn(client), harness.Key(i), smallBytes)
		})
		if err != nil {
			return fmt.Errorf("filling %s: %w", c.Name, err)
		}
	}
	return nil
}

// putRandom overwrites one of the keys of fillSmall.
func putRandom(r *harness.Run) harness.Request {
	return func(ctx context.Context, conn *grpc.ClientConn) error {
		return harness.Put(ctx, conn, harness.Key(rand.IntN(r.Keys)), smallBytes)
	}
}

// inTurns saturates each cluster for a duration, in short turns.
func inTurns(ctx context.Context, all []*harness.Cluster, clients int, d time.Duration, request harness.Request) ([]harness.Measured, error) {
	return harness.InTurns(all, max(1, int(d/turn)), func(c *harness.Cluster) (harness.Measured, error) {
		return harness.Saturate(ctx, c.Pool, clients, turn, request)
	})
}

// inRounds saturates each cluster for Sizes.Time in each round, and passes the outcomes to record.
func inRounds(ctx context.Context, r *harness.Run, all []*harness.Cluster, clients int, request harness.Request, record func(column string, m harness.Measured)) error {
	for range r.Rounds {
		measured, err := inTurns(ctx, all, clients, r.Time, request)
		if err != nil {
			return err
		}
		for i, m := range measured {
			record(all[i].Name, m)
		}
	}
	return nil
}

// SmallPuts overwrites random keys in one range and in 64. Hawser first gets Sizes.Settle to place its leaders.
func SmallPuts(ctx context.Context, r *harness.Run) error {
	spec := harness.Spec{Conns: 12}
	split := spec.Named("64 ranges")
	split.Splits = harness.EvenSplits(64)
	put := putRandom(r)
	return r.AtOnce(ctx, []harness.Spec{spec.Named(harness.Etcd), spec.Named("1 range"), split}, func(all []*harness.Cluster) error {
		if err := fillSmall(ctx, r, all); err != nil {
			return err
		}
		// A light load keeps every range awake.
		err := harness.Together(ctx, len(all), func(ctx context.Context, i int) error {
			_, err := harness.Pace(ctx, 50, r.Settle, func(ctx context.Context, n int) error { return put(ctx, all[i].Pool.Conn(n)) })
			return err
		})
		if err != nil {
			return err
		}
		// The nodes have entered their idle mode meanwhile, and must leave it.
		if _, err := inTurns(ctx, all, manyClients, min(r.Time, 2*time.Second), put); err != nil {
			return err
		}
		for _, clients := range []int{fewClients, manyClients} {
			name := fmt.Sprint(clients, " clients")
			if r.Skips(name) {
				continue
			}
			err := inRounds(ctx, r, all, clients, put, func(column string, m harness.Measured) {
				r.Compare(column, name+": puts", m.Rate(), harness.PerSecond)
				r.Compare(column, name+": CPU per put", m.Micros(), harness.Micros)
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// MetaGroup returns the section that saturates a number of members with what the meta group commits:
// transactions across ranges, and lease grants.
func MetaGroup(members int) func(context.Context, *harness.Run) error {
	return func(ctx context.Context, r *harness.Run) error {
		transact := func(ctx context.Context, conn *grpc.ClientConn) error {
			i := rand.IntN(r.Keys)
			return harness.PutTwo(ctx, conn, harness.Key(i), harness.Key(i+harness.Namespaces/2), smallBytes)
		}
		grant := func(ctx context.Context, conn *grpc.ClientConn) error {
			_, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})
			return err
		}
		spec := harness.Spec{Members: members, Conns: 18, Splits: harness.EvenSplits(8)}
		return r.AtOnce(ctx, spec.Rivals(), func(all []*harness.Cluster) error {
			if err := fillSmall(ctx, r, all); err != nil {
				return err
			}
			err := inRounds(ctx, r, all, manyClients, transact, func(column string, m harness.Measured) {
				r.Compare(column, "Transactions over two ranges", m.Rate(), harness.PerSecond)
				r.Compare(column, "CPU per transaction", m.Micros(), harness.Micros)
				r.Compare(column, "p99 of transactions", m.Latencies.Millis(0.99), harness.Millis)
			})
			if err != nil || r.Skips("Lease grants") {
				return err
			}
			return inRounds(ctx, r, all, manyClients, grant, func(column string, m harness.Measured) {
				r.Compare(column, "Lease grants", m.Rate(), harness.PerSecond)
			})
		})
	}
}

// SmallMember measures the memory of a member during puts for Sizes.Time, and Sizes.Period later.
// The clusters of all rounds run at once, so that they share that pause.
func SmallMember(ctx context.Context, r *harness.Run) error {
	return r.AtOnce(ctx, slices.Repeat(harness.Spec{Conns: 12}.Rivals(), r.Rounds), func(all []*harness.Cluster) error {
		meanMiB := func(c *harness.Cluster, sum int64) float64 { return float64(sum) / float64(len(c.Members)) / (1 << 20) }
		for round := range slices.Chunk(all, len(all)/r.Rounds) {
			if err := fillSmall(ctx, r, round); err != nil {
				return err
			}
			if _, err := inTurns(ctx, round, fewClients, r.Time, putRandom(r)); err != nil {
				return err
			}
		}
		if err := harness.Pause(ctx, r.Period); err != nil {
			return err
		}
		for _, c := range all {
			used, err := c.Usages()
			if err != nil {
				return err
			}
			r.Compare(c.Name, "Peak under load", meanMiB(c, used.Sum().PeakBytes), harness.MiB)
			r.Compare(c.Name, "When idle", meanMiB(c, used.Sum().ResidentBytes), harness.MiB)
		}
		return nil
	})
}

// RoundTrips times single requests for Sizes.Time, with 10 ms between members. All ranges are first written for Sizes.Settle.
func RoundTrips(ctx context.Context, r *harness.Run) error {
	get := func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := harness.Get(ctx, conn, harness.Key(rand.IntN(r.Keys)))
		return err
	}
	spec := harness.Spec{Delay: 10 * time.Millisecond, Splits: harness.EvenSplits(8)}
	return r.Alone(ctx, spec.Rivals(), func(c *harness.Cluster) error {
		if err := fillSmall(ctx, r, []*harness.Cluster{c}); err != nil {
			return err
		}
		if _, err := harness.Saturate(ctx, c.Pool, fewClients, r.Settle, putRandom(r)); err != nil {
			return err
		}
		// measure records the mean of the medians through each member.
		measure := func(name string, request harness.Request) error {
			var sum float64
			for _, conn := range c.Pool {
				m, err := harness.Saturate(ctx, harness.Pool{conn}, 1, r.Time/time.Duration(len(c.Pool)), request)
				if err != nil {
					return err
				}
				sum += m.Latencies.Millis(0.5)
			}
			r.Compare(c.Name, name, sum/float64(len(c.Pool)), harness.Millis)
			return nil
		}
		if err := measure("Put", putRandom(r)); err != nil {
			return err
		}
		return measure("Get", get)
	})
}
