package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/etcdtools"
	"github.com/hawser-kv/hawser/tests/processes"
)

// target is a system and its number of members. name heads its column.
type target struct {
	name, system string
	members      int
}

// cluster is a target that runs.
type cluster struct {
	*processes.Cluster
	dir string
	// conns has a connection to each member. watchers has one for each apiserver.
	conns, watchers []*grpc.ClientConn
}

func startCluster(ctx context.Context, o *options, t target) (_ *cluster, err error) {
	flags := []string{"--quota-backend-bytes", fmt.Sprint(8<<30 + 2*int64(o.Pods)*meanPodBytes), "--warning-unary-request-duration", "1h"}
	var binary string
	if t.system == "etcd" {
		binary, err = etcdtools.Server.Build()
	} else {
		binary, err = filepath.Abs(o.hawser)
		if o.Replicas > 0 {
			flags = append(flags, "--replicas", fmt.Sprint(o.Replicas))
		}
		flags = append(flags, strings.Fields(o.HawserFlags)...)
	}
	if err != nil {
		return nil, err
	}
	c := &cluster{}
	if c.dir, err = os.MkdirTemp(o.dir, "kube-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			c.stop()
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if c.Cluster, err = processes.Start(ctx, processes.Options{Binary: binary, Dir: c.dir, Members: t.members, Flags: flags, PeerDelay: o.Delay}); err != nil {
		return nil, err
	}
	if c.conns, err = c.connect(t.members); err == nil {
		c.watchers, err = c.connect(apiservers)
	}
	return c, err
}

// connect makes n connections, to the members in turn.
func (c *cluster) connect(n int) (conns []*grpc.ClientConn, err error) {
	for i := range n {
		m := c.Members[i%len(c.Members)]
		conn, err := grpc.NewClient("passthrough:///"+m.Client, append(m.DialOptions(), grpc.WithDisableRetry(),
			grpc.WithInitialWindowSize(4<<20), grpc.WithInitialConnWindowSize(16<<20), grpc.WithReadBufferSize(256<<10))...)
		if err != nil {
			return conns, err
		}
		conns = append(conns, conn)
	}
	return conns, nil
}

// stop kills the cluster and removes its data.
func (c *cluster) stop() {
	for _, conn := range append(c.conns, c.watchers...) {
		_ = conn.Close() // its server is killed next
	}
	if c.Cluster != nil {
		c.Close()
	}
	if err := os.RemoveAll(c.dir); err != nil {
		say("%v", err)
	}
}

// settle waits until Hawser has the newest cluster version, and has not split or moved a range for
// a while.
func (c *cluster) settle(ctx context.Context, still time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, 10*patience)
	defer cancel()
	admin := adminpb.NewAdminClient(c.conns[0])
	for since, ranges := time.Now(), uint64(0); ; {
		upgrade, err := admin.UpgradeStatus(ctx, &adminpb.UpgradeStatusRequest{})
		var st *adminpb.ClusterStatusResponse
		if err == nil {
			st, err = admin.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		}
		if err != nil || upgrade.ClusterVersion != upgrade.TargetVersion || st.GetJobs() > 0 || st.Ranges != ranges {
			since, ranges = time.Now(), st.GetRanges()
		} else if time.Since(since) >= still {
			var nodes []string
			for _, n := range st.Nodes {
				nodes = append(nodes, fmt.Sprintf("%s %d/%d", n.Name, n.GetLeaders(), n.Replicas))
			}
			say("  %d ranges; leaders/replicas: %s", ranges, strings.Join(nodes, ", "))
			return nil
		}
		if stop := pause(ctx, 250*time.Millisecond); stop != nil {
			return fmt.Errorf("waiting for an idle planner (%d jobs, last error: %v): %w", st.GetJobs(), err, stop)
		}
	}
}
