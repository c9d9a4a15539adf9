package scaling

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// This file builds stores of many gigabytes, and waits for their planner.

const (
	largeValueBytes = 512 << 10
	// stillTime is longer than the pause after a merge that was given up.
	stillTime = 40 * time.Second
)

// threeReplicas describes a cluster that otherwise has its defaults.
func threeReplicas(members int) harness.Spec {
	return harness.Spec{Name: harness.Hawser, Members: members, HawserFlags: []string{"--replicas", "3"}}
}

// sparseValue compresses to about a sixteenth. It spares the machine, since the planner counts uncompressed bytes.
func sparseValue(size int) []byte {
	const period = 1 << 10
	return bytes.Repeat(harness.Value(period), size/period)
}

// scatteredKey is harness.Key, but successive keys are far apart.
func scatteredKey(i int) []byte { return harness.Key(i * 617) }

// largeValues returns how many make up some MiB.
func largeValues(mib int) int { return mib << 20 / largeValueBytes }

// fill stores some MiB of large values.
func fill(ctx context.Context, conns harness.Pool, mib int, key func(int) []byte, value func(int) []byte) error {
	return harness.Each(ctx, 8, largeValues(mib), func(ctx context.Context, client, i int) error {
		return putPatiently(ctx, conns.Conn(client), key(i), value(largeValueBytes))
	})
}

// putPatiently repeats a put until it succeeds.
func putPatiently(ctx context.Context, conn *grpc.ClientConn, key, value []byte) error {
	return harness.Retry(ctx, 20*time.Millisecond, func() error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: key, Value: value})
		return err
	})
}

// fillAndRest stores some MiB in random order, and waits for the planner.
func fillAndRest(ctx context.Context, c *harness.Cluster, mib int) error {
	if err := fill(ctx, c.Pool, mib, scatteredKey, sparseValue); err != nil {
		return err
	}
	st, err := awaitRest(ctx, c)
	harness.Say("%s rests with %d ranges.", c.Name, st.GetRanges())
	return err
}

// addBallast stores some MiB of values that no load uses, and waits until no range has changed for a time.
// They lie in heaps among the namespaces, so that hardly any of etcd's pages has both large and small values.
func addBallast(ctx context.Context, c *harness.Cluster, mib int, still time.Duration) error {
	// etcd keeps its last thousands of requests in memory, so these are smaller than largeValueBytes.
	const heaps, valueBytes, clients = 100, 64 << 10, 32
	err := harness.Each(ctx, clients, mib<<20/valueBytes, func(ctx context.Context, client, i int) error {
		key := fmt.Appendf(harness.Namespace(i%heaps*harness.Namespaces/heaps), "large-%09d", i)
		return putPatiently(ctx, harness.Pool(c.Conns).Conn(client), key, sparseValue(valueBytes))
	})
	if err != nil {
		return fmt.Errorf("filling %s: %w", c.Name, err)
	}
	harness.Say("%s is filled.", c.Name)
	if c.Name == harness.Etcd {
		return nil
	}
	st, err := awaitRestFor(ctx, c, still)
	harness.Say("%s rests with %d ranges.", c.Name, st.GetRanges())
	return err
}

// restartWithQuota changes the CPU quota of clusters whose launcher is in dir.
func restartWithQuota(ctx context.Context, dir, hawser string, share float64, all ...*harness.Cluster) error {
	binary, err := harness.Binary(harness.Hawser, hawser)
	if err != nil {
		return err
	}
	if _, err := Launcher(dir, binary, share); err != nil {
		return err
	}
	for _, c := range all {
		for _, m := range c.Members {
			if err := m.Terminate(ctx); err != nil {
				return err
			}
			if _, err := c.Restart(ctx, m); err != nil {
				return err
			}
		}
	}
	return nil
}

// layoutOf describes all ranges, and reports whether each has exactly three replicas, which vote.
func layoutOf(ranges *adminpb.ListRangesResponse) (text string, steady bool) {
	var lines []string
	steady = true
	for _, r := range ranges.Ranges {
		var names []string
		for _, replica := range r.Desc.Replicas {
			names = append(names, ranges.Nodes[replica.NodeId])
		}
		slices.Sort(names)
		lines = append(lines, fmt.Sprint(r.Desc.RangeId, names))
		steady = steady && len(names) == 3 && len(r.Desc.Voters()) == 3
	}
	return strings.Join(lines, " "), steady
}

// awaitRest returns the status once all members have caught up, and no range has changed for stillTime.
func awaitRest(ctx context.Context, c *harness.Cluster) (*adminpb.ClusterStatusResponse, error) {
	return awaitRestFor(ctx, c, stillTime)
}

// awaitRestFor is awaitRest with another time.
func awaitRestFor(ctx context.Context, c *harness.Cluster, still time.Duration) (st *adminpb.ClusterStatusResponse, _ error) {
	var last string
	var changed time.Time
	err := harness.Retry(ctx, time.Second, func() error {
		ranges, err := c.Admin().ListRanges(ctx, &adminpb.ListRangesRequest{})
		if err != nil {
			return err
		}
		if st, err = c.Admin().ClusterStatus(ctx, &adminpb.ClusterStatusRequest{}); err != nil {
			return err
		}
		layout, steady := layoutOf(ranges)
		behind := slices.ContainsFunc(st.Nodes, func(n *adminpb.NodeStatus) bool { return n.CatchingUp || n.Role != "voter" })
		if layout != last || !steady || behind || st.GetJobs() > 0 {
			last, changed = layout, time.Now()
		}
		if time.Since(changed) < still {
			return fmt.Errorf("not at rest: %s; %v", layout, st.Problems)
		}
		return nil
	})
	return st, errors.Join(err, c.Ended())
}
