package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// target is a system and its number of members. name heads its column.
type target struct {
	name, system string
	members      int
	flags        string
}

// cluster is a target that runs.
type cluster struct {
	*harness.Cluster
	// watchers has a connection for each apiserver.
	watchers []*grpc.ClientConn
}

func startCluster(ctx context.Context, o *options, t target) (*cluster, error) {
	binary, err := harness.Binary(t.system, o.hawser)
	if err != nil {
		return nil, err
	}
	flags := []string{"--quota-backend-bytes", fmt.Sprint(8<<30 + 2*int64(o.Pods)*meanPodBytes)}
	if t.system == "hawser" {
		if o.Replicas > 0 {
			flags = append(flags, "--replicas", fmt.Sprint(o.Replicas))
		}
		flags = append(flags, strings.Fields(o.HawserFlags+" "+t.flags)...)
	}
	if o.profiles != "" {
		flags = append(flags, "--enable-pprof")
	}
	c := &cluster{}
	if c.Cluster, err = harness.Start(ctx, processes.Options{Binary: binary, Dir: o.dir, Members: t.members, Flags: flags, PeerDelay: o.Delay}); err != nil {
		return nil, err
	}
	c.watchers, err = c.Connect(c.Members, apiservers)
	if err == nil && t.system == "hawser" {
		err = c.AwaitVersion(ctx)
		if err == nil && o.RangeMaxBytes > 0 {
			_, err = c.Admin().SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{RangeMaxBytes: &o.RangeMaxBytes}})
		}
	}
	if err != nil {
		c.Stop()
		return nil, err
	}
	return c, nil
}

// settle waits until Hawser has not split or moved a range for a while.
func (c *cluster) settle(ctx context.Context, still time.Duration) error {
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
			say("  %d ranges; leaders/replicas: %s", ranges, strings.Join(nodes, ", "))
			return nil
		}
		if stop := harness.Pause(ctx, 250*time.Millisecond); stop != nil {
			return fmt.Errorf("waiting for an idle planner (%d jobs, last error: %v): %w", st.GetJobs(), err, stop)
		}
	}
}
