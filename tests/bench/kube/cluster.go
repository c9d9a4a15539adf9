package kube

import (
	"context"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// limitRanges makes Hawser split the ranges that exceed a size.
func limitRanges(ctx context.Context, c *harness.Cluster, bytes uint64) error {
	_, err := c.Admin().SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{RangeMaxBytes: &bytes}})
	return err
}

// settle waits until Hawser has not split or moved a range for a while.
func settle(ctx context.Context, c *harness.Cluster, still time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, 10*patience)
	defer cancel()
	for since, ranges := time.Now(), uint64(0); ; {
		st, err := c.Admin().ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		if err != nil || st.GetJobs() > 0 || st.Ranges != ranges {
			since, ranges = time.Now(), st.GetRanges()
		} else if time.Since(since) >= still {
			var nodes []string
			for _, n := range st.Nodes {
				nodes = append(nodes, fmt.Sprintf("%s %d/%d", n.Name, n.GetLeaders(), n.Replicas))
			}
			harness.Say("%d ranges; leaders/replicas: %s", ranges, strings.Join(nodes, ", "))
			return nil
		}
		if stop := harness.Pause(ctx, 250*time.Millisecond); stop != nil {
			return fmt.Errorf("waiting for an idle planner (%d jobs, last error: %v): %w", st.GetJobs(), err, stop)
		}
	}
}

// restart stops the first member, and returns the time from its start to its first linearizable read.
func restart(ctx context.Context, c *harness.Cluster) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*patience)
	defer cancel()
	before, _, err := count(ctx, pb.NewKVClient(c.Conns[0]), podPrefix)
	if err != nil {
		return 0, err
	}
	if err := c.Members[0].Terminate(ctx); err != nil {
		return 0, err
	}
	took, err := c.Restart(ctx, c.Members[0])
	if err != nil {
		return 0, err
	}
	conns, err := c.Connect(c.Members, 1)
	if err != nil {
		return 0, err
	}
	after, _, err := count(ctx, pb.NewKVClient(conns[0]), podPrefix)
	if err == nil && after != before {
		err = fmt.Errorf("%w: %d pods before the restart, and %d after it", errWrongResult, before, after)
	}
	return took, err
}
