package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	replicas     = 3
	pollEvery    = 500 * time.Millisecond
	callDeadline = 15 * time.Second
)

// cluster is running processes, with one client for each member.
type cluster struct {
	*harness.Cluster
	clients []*clientv3.Client
	// admin is that of the first member.
	admin adminpb.AdminClient
}

func (o *options) startHawser(ctx context.Context, nodes int) (*cluster, error) {
	c, err := o.start(ctx, o.hawser, nodes, append([]string{"--replicas", strconv.Itoa(replicas)}, o.serverFlags...))
	if err != nil {
		return nil, err
	}
	err = c.await(ctx, "cluster version 2", func(st *adminpb.ClusterStatusResponse) bool { return st.Bytes != nil })
	if err != nil {
		c.stop()
	}
	return c, err
}

func (o *options) start(ctx context.Context, binary string, nodes int, flags []string) (*cluster, error) {
	started, err := harness.Start(ctx, processes.Options{Binary: binary, Dir: o.dir, Members: nodes, Flags: flags})
	if err != nil {
		return nil, err
	}
	started.Keep = true // for the logs
	c := &cluster{Cluster: started}
	for _, m := range c.Members {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{m.ClientURL()}, Logger: zap.NewNop()})
		if err != nil {
			c.stop()
			return nil, err
		}
		c.clients = append(c.clients, client)
	}
	c.admin = adminpb.NewAdminClient(c.clients[0].ActiveConnection())
	return c, nil
}

// stop kills the cluster and removes its data.
func (c *cluster) stop() {
	for _, client := range c.clients {
		_ = client.Close() // its server is killed next
	}
	c.Stop()
	for _, m := range c.Members {
		if err := m.Wipe(); err != nil {
			say("%v", err)
		}
	}
	say("  the logs of this cluster are in %s", c.Dir)
}

// poll repeats a step until it is done. It outlasts a cluster that is busy or electing.
func (c *cluster) poll(ctx context.Context, what string, step func(context.Context) (done bool, err error)) error {
	for {
		call, cancel := context.WithTimeout(ctx, callDeadline)
		done, err := step(call)
		cancel()
		if code := status.Code(err); err != nil && code != codes.Unavailable && code != codes.DeadlineExceeded {
			return fmt.Errorf("%s: %w", what, errors.Join(err, c.Ended()))
		}
		if done && err == nil {
			return nil
		}
		if stop := errors.Join(c.Ended(), harness.Pause(ctx, pollEvery)); stop != nil {
			return fmt.Errorf("%s: %w", what, errors.Join(stop, err))
		}
	}
}

// await waits for a state of the cluster, and says now and then what it sees.
func (c *cluster) await(ctx context.Context, what string, reached func(*adminpb.ClusterStatusResponse) bool) error {
	told := time.Now()
	return c.poll(ctx, "waiting for "+what, func(ctx context.Context) (bool, error) {
		st, err := c.admin.ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		if err == nil && time.Since(told) > 20*time.Second {
			told = time.Now()
			say("  waiting for %s: %d jobs, %d of %d ranges under-replicated, imbalance %.0f%%",
				what, st.GetJobs(), st.UnderReplicatedRanges, st.Ranges, 100*st.GetImbalance())
		}
		return err == nil && reached(st), err
	})
}

// awaitStill returns the time at which the planner became idle, once it has stayed so for a while.
func (c *cluster) awaitStill(ctx context.Context, still time.Duration) (time.Time, error) {
	since, ranges := time.Now(), uint64(0)
	err := c.await(ctx, "an idle planner", func(st *adminpb.ClusterStatusResponse) bool {
		if st.Jobs == nil || *st.Jobs > 0 || st.Ranges != ranges {
			since, ranges = time.Now(), st.Ranges
			return false
		}
		return time.Since(since) >= still
	})
	return since, err
}

func (c *cluster) status(ctx context.Context) (st *adminpb.ClusterStatusResponse, err error) {
	err = c.await(ctx, "a quorum", func(got *adminpb.ClusterStatusResponse) bool { st = got; return st.Quorum })
	return st, err
}

func (c *cluster) ranges(ctx context.Context) (list *adminpb.ListRangesResponse, err error) {
	err = c.poll(ctx, "listing ranges", func(ctx context.Context) (bool, error) {
		list, err = c.admin.ListRanges(ctx, &adminpb.ListRangesRequest{})
		return true, err
	})
	return list, err
}

func (c *cluster) names() (names []string) {
	for _, m := range c.Members {
		names = append(names, m.Name)
	}
	return names
}

// place returns the index of the member with a name, or -1.
func (c *cluster) place(name string) int {
	return slices.Index(c.names(), name)
}

// finish starts a job and waits for its end.
func (c *cluster) finish(ctx context.Context, what string, job func(ctx context.Context, poll bool) (*adminpb.JobProgress, error)) error {
	started := false
	return c.poll(ctx, what, func(ctx context.Context) (bool, error) {
		progress, err := job(ctx, started)
		started = started || err == nil
		if progress.GetState() == adminpb.JobProgress_STATE_CANCELLED {
			err = errors.New("the job was cancelled")
		}
		return progress.GetState() == adminpb.JobProgress_STATE_DONE, err
	})
}

func (c *cluster) drain(ctx context.Context, name string) error {
	st, err := c.status(ctx)
	if err != nil {
		return err
	}
	node := st.Nodes[slices.IndexFunc(st.Nodes, func(n *adminpb.NodeStatus) bool { return n.Name == name })].NodeId
	return c.finish(ctx, "draining "+name, func(ctx context.Context, poll bool) (*adminpb.JobProgress, error) {
		return c.admin.DrainNode(ctx, &adminpb.DrainNodeRequest{NodeId: node, Poll: poll})
	})
}

// addNode adds a voting member and waits until it serves.
func (c *cluster) addNode(ctx context.Context) error {
	m, err := c.NewMember()
	if err != nil {
		return err
	}
	var added *pb.MemberAddResponse
	err = c.poll(ctx, "adding "+m.Name, func(ctx context.Context) (bool, error) {
		added, err = pb.NewClusterClient(c.clients[0].ActiveConnection()).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL()}})
		return true, err
	})
	if err == nil {
		err = m.Join(added.Members)
	}
	if err == nil {
		err = c.Await(ctx, m)
	}
	return err
}
