package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

// ballastBytes are written to each range, so that the planner has equal sizes to balance.
// More would show in the disk figures when it is flushed.
const ballastBytes = 64 << 10

// costs are what each node spends on one put of the cluster.
type costs struct {
	// cpu is in microseconds, and disk in bytes written.
	cpu, disk []float64
	// leader is the index of the sequencer's node, or of etcd's leader.
	leader int
}

// scaleOut gives each node the same load in clusters of several sizes. The nodes share the
// machine, so throughput would say nothing; the busiest node's cost per put bounds the rate that
// the cluster could reach on separate machines.
func (o *options) scaleOut(ctx context.Context) error {
	say("SCALE-OUT %d puts/s of %d bytes for each node", o.ratePerNode, o.value)
	var first costs
	for i, nodes := range o.nodes {
		c, err := o.measureHawser(ctx, nodes)
		if err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
		if i == 0 {
			first = c
			continue
		}
		cpu, disk := slices.Max(c.cpu)/slices.Max(first.cpu), slices.Max(c.disk)/slices.Max(first.disk)
		line := fmt.Sprintf("%d nodes against %d, busiest node per put: CPU %.2fx, disk %.2fx", nodes, o.nodes[0], cpu, disk)
		if nodes == 9 && o.nodes[0] == 3 {
			line += " " + verdict(max(cpu, disk) <= 0.45, "0.45x")
		}
		say("%s", line)
	}
	for _, members := range o.etcdMembers {
		if err := o.measureEtcd(ctx, members); err != nil {
			return fmt.Errorf("etcd with %d members: %w", members, err)
		}
	}
	return nil
}

func (o *options) measureEtcd(ctx context.Context, members int) error {
	binary, err := etcdtools.Server.Build()
	if err != nil {
		return err
	}
	c, err := o.start(ctx, binary, members, nil)
	if err != nil {
		return err
	}
	defer c.stop()
	cost, err := o.measure(ctx, c, c.clients, members, o.warmUp/4)
	if err == nil {
		say("etcd, %d members: the leader needs %.0f µs of CPU and %.0f disk bytes per put", members, cost.cpu[cost.leader], cost.disk[cost.leader])
	}
	return err
}

func (o *options) measureHawser(ctx context.Context, nodes int) (costs, error) {
	c, err := o.startHawser(ctx, nodes)
	if err != nil {
		return costs{}, err
	}
	defer c.stop()
	if err := o.spread(ctx, c); err != nil {
		return costs{}, err
	}
	cost, err := o.measure(ctx, c, c.clients, nodes, o.warmUp)
	if err != nil {
		return costs{}, err
	}
	say("hawser, %d nodes: the busiest node needs %.0f µs of CPU and %.0f disk bytes per put", nodes, slices.Max(cost.cpu), slices.Max(cost.disk))
	st, err := c.status(ctx)
	if err != nil {
		return costs{}, err
	}
	replicaCounts, leaderCounts, others := make([]uint64, nodes), make([]uint64, nodes), 0.0
	for _, n := range st.Nodes {
		i := c.place(n.Name)
		replicaCounts[i], leaderCounts[i] = n.Replicas, n.GetLeaders()
		if i != cost.leader {
			others += cost.cpu[i] / float64(nodes-1)
		}
	}
	sequencer := c.Members[cost.leader].Name
	say("  by node: µs %.0f, replicas %d, leaders %d", cost.cpu, replicaCounts, leaderCounts)
	say("  the sequencer's node, %s, needs %+.0f µs against the mean of the others", sequencer, cost.cpu[cost.leader]-others)
	if nodes == replicas {
		return cost, nil
	}
	// Without ranges and clients, all that remains on that node is the sequencer.
	if err := c.empty(ctx, st, sequencer); err != nil {
		return costs{}, err
	}
	alone, err := o.measure(ctx, c, slices.Delete(slices.Clone(c.clients), cost.leader, cost.leader+1), nodes, o.warmUp/4)
	if err != nil {
		return costs{}, err
	}
	if alone.leader != cost.leader {
		say("  the sequencer left the emptied node, so it was not measured alone")
		return cost, nil
	}
	own := alone.cpu[alone.leader]
	say("  alone on its node it needs %.1f µs per put, %.0f%% of the busiest node's cost, and would fill one core at %.0f puts/s",
		own, 100*own/slices.Max(cost.cpu), 1e6/own)
	return cost, nil
}

// empty moves all replicas off a node. A drain would also take the sequencer away.
func (c *cluster) empty(ctx context.Context, st *adminpb.ClusterStatusResponse, name string) error {
	if _, err := c.admin.SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Planner: new(false)}}); err != nil {
		return err
	}
	list, err := c.admin.ListRanges(ctx, &adminpb.ListRangesRequest{})
	if err != nil {
		return err
	}
	from := st.Nodes[slices.IndexFunc(st.Nodes, func(n *adminpb.NodeStatus) bool { return n.Name == name })].NodeId
	next := 0
	for _, r := range list.Ranges {
		if r.Desc.ReplicaOn(from) == nil {
			continue
		}
		for next++; r.Desc.ReplicaOn(st.Nodes[next%len(st.Nodes)].NodeId) != nil; {
			next++
		}
		to := st.Nodes[next%len(st.Nodes)].NodeId
		if err := c.finish(ctx, "emptying "+name, func(ctx context.Context, poll bool) (*adminpb.JobProgress, error) {
			return c.admin.MoveRange(ctx, &adminpb.MoveRangeRequest{RangeId: r.Desc.RangeId, FromNodeId: from, ToNodeId: to, Poll: poll})
		}); err != nil {
			return err
		}
	}
	return nil
}

// spread makes one range for each group of keys, and has the planner place them.
func (o *options) spread(ctx context.Context, c *cluster) error {
	for group := range o.rangesPerNode * len(c.Members) {
		if group > 0 {
			split := &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(groupPrefix(group))}}
			if _, err := c.admin.SplitRange(ctx, split); err != nil {
				return err
			}
		}
		if _, err := c.clients[0].Put(ctx, groupPrefix(group)+"bulk", string(randomValue(ballastBytes))); err != nil {
			return err
		}
	}
	want := uint64(o.rangesPerNode * len(c.Members) * ballastBytes)
	if err := c.await(ctx, "the sizes of the ranges", func(st *adminpb.ClusterStatusResponse) bool { return st.GetBytes() >= want }); err != nil {
		return err
	}
	return c.finish(ctx, "rebalancing", func(ctx context.Context, poll bool) (*adminpb.JobProgress, error) {
		return c.admin.Rebalance(ctx, &adminpb.RebalanceRequest{Poll: poll})
	})
}

// measure sends the load of a number of nodes through clients, to random keys.
func (o *options) measure(ctx context.Context, c *cluster, clients []*clientv3.Client, nodes int, warmUp time.Duration) (costs, error) {
	load := newSteadyLoad(ctx, clients, o.rangesPerNode*nodes, o.value)
	defer load.end()
	load.startPuts(o.ratePerNode * nodes)
	if err := harness.Pause(ctx, warmUp); err != nil {
		return costs{}, err
	}
	start := time.Now()
	before, errBefore := c.Usages()
	errPause := harness.Pause(ctx, o.duration)
	end := time.Now()
	after, errAfter := c.Usages()
	load.puts.take(start)
	puts := load.puts.take(end)
	if err := errors.Join(errBefore, errPause, errAfter, puts.first); err != nil {
		return costs{}, err
	}
	count, cost := float64(len(puts.latencies)), costs{}
	if rate := count / end.Sub(start).Seconds(); rate < 0.95*float64(o.ratePerNode*nodes) {
		say("  WARNING: only %.0f of %d puts/s were answered; lower -rate-per-node", rate, o.ratePerNode*nodes)
	}
	for i := range c.Members {
		cost.cpu = append(cost.cpu, float64((after[i].CPU-before[i].CPU).Microseconds())/count)
		cost.disk = append(cost.disk, float64(after[i].WrittenBytes-before[i].WrittenBytes)/count)
		st, err := c.clients[i].Status(ctx, c.Members[i].ClientURL())
		if err != nil {
			return costs{}, err
		}
		if st.Leader == st.Header.MemberId {
			cost.leader = i
		}
	}
	return cost, nil
}
