package harness

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// AddMember adds a voting member. When it serves, it is returned with a connection, which is also appended to Conns.
func (c *Cluster) AddMember(ctx context.Context) (*processes.Member, *grpc.ClientConn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	m, err := c.NewMember()
	if err != nil {
		return nil, nil, err
	}
	var added *pb.MemberAddResponse
	for {
		// The cluster refuses until it has heard the previous member for a while.
		if added, err = pb.NewClusterClient(c.Conns[0]).MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL()}}); err == nil {
			break
		}
		if stop := Pause(ctx, 200*time.Millisecond); stop != nil {
			return nil, nil, fmt.Errorf("adding %s: %w", m.Name, errors.Join(stop, err))
		}
	}
	if err := m.Join(added.Members); err != nil {
		return nil, nil, err
	}
	if err := c.Await(ctx, m); err != nil {
		return nil, nil, err
	}
	conns, err := c.Connect([]*processes.Member{m}, 1)
	if err != nil {
		return nil, nil, err
	}
	c.Conns = append(c.Conns, conns...)
	return m, conns[0], nil
}

// Rebalance runs Hawser's planner until the cluster is balanced.
func (c *Cluster) Rebalance(ctx context.Context) error {
	for poll := false; ; poll = true {
		job, err := c.Admin().Rebalance(ctx, &adminpb.RebalanceRequest{Poll: poll})
		if err != nil || job.State != adminpb.JobProgress_STATE_RUNNING {
			return err
		}
		if err := Pause(ctx, time.Second); err != nil {
			return err
		}
	}
}
