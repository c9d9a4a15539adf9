package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const partition = "partition"

// kind is a kind of fault: what begins and ends it.
type kind struct {
	name       string
	begin, end func(ctx context.Context, t *trial, hit int) error
}

var kinds = []kind{
	{"kill -9", func(_ context.Context, t *trial, hit int) error { t.cluster.Members[hit].Kill(); return nil }, restart},
	{"SIGTERM", func(ctx context.Context, t *trial, hit int) error { return t.cluster.Members[hit].Terminate(ctx) }, restart},
	{"SIGSTOP", func(_ context.Context, t *trial, hit int) error { return t.cluster.Members[hit].Pause() },
		func(_ context.Context, t *trial, hit int) error { return t.cluster.Members[hit].Resume() }},
	{partition, func(_ context.Context, t *trial, hit int) error { return t.ways(hit, t.network.Cut) },
		func(_ context.Context, t *trial, hit int) error { return t.ways(hit, t.network.Heal) }},
}

func restart(_ context.Context, t *trial, hit int) error { return t.cluster.Members[hit].Start() }

func kindNames() []string {
	var names []string
	for _, k := range kinds {
		names = append(names, k.name)
	}
	for _, k := range lagKinds {
		names = append(names, k.name)
	}
	return names
}

// ways does something with all ways between a member and the others.
func (t *trial) ways(hit int, do func(from, to int) error) error {
	var errs []error
	for i := range t.cluster.Members {
		if i != hit {
			errs = append(errs, do(hit, i), do(i, hit))
		}
	}
	return errors.Join(errs...)
}

// tooLong bounds what must happen at all.
const tooLong = 3 * time.Minute

// trial is a cluster with clients.
type trial struct {
	*options
	server  string
	cluster *processes.Cluster
	network *processes.Network
	conns   []*grpc.ClientConn
	clients []*client
	stop    context.CancelFunc
}

func keyOf(i int) string { return fmt.Sprintf("key%04d/", i) }

// newTrial cuts a Hawser's keyspace, and starts the clients.
func newTrial(ctx context.Context, c *processes.Cluster, network *processes.Network, server string, o *options) (*trial, error) {
	t := &trial{options: o, server: server, cluster: c, network: network, stop: func() {}}
	for _, m := range c.Members {
		conn, err := m.Conn()
		if err != nil {
			t.close()
			return nil, err
		}
		t.conns = append(t.conns, conn)
	}
	if server == "hawser" {
		for i := 1; i < o.Keys; i++ {
			if _, err := adminpb.NewAdminClient(t.conns[0]).SplitRange(ctx, &adminpb.SplitRangeRequest{
				At: &adminpb.SplitRangeRequest_Key{Key: []byte(keyOf(i))}}); err != nil {
				t.close()
				return nil, fmt.Errorf("split: %w", err)
			}
		}
	}
	ctx, t.stop = context.WithCancel(ctx)
	for key := range o.Keys {
		for m := range c.Members {
			// Spread over the period, some client meets a pause at its very start.
			offset := o.Every * time.Duration(m*o.Keys+key) / time.Duration(len(c.Members)*o.Keys)
			t.clients = append(t.clients, newClient(ctx, t.conns[m], key, m, offset, o.Every))
		}
	}
	return t, nil
}

func (t *trial) close() {
	t.stop()
	for _, c := range t.clients {
		<-c.done
	}
	for _, c := range t.conns {
		_ = c.Close() // nothing is under way
	}
}

// leader is the member that leads the cluster, -1 if none is known to.
func (t *trial) leader(ctx context.Context) int {
	for i, conn := range t.conns {
		st, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		if err == nil && st.Leader == st.Header.MemberId {
			return i
		}
	}
	return -1
}

// leaders are the members that lead each key: of etcd the one that leads all.
func (t *trial) leaders(ctx context.Context, leader int) ([]int, error) {
	led := make([]int, t.Keys)
	if t.server == "etcd" {
		for i := range led {
			led[i] = leader
		}
		return led, nil
	}
	member := make(map[uint64]int)
	for i, conn := range t.conns {
		info, err := adminpb.NewAdminClient(conn).ServerInfo(ctx, &adminpb.ServerInfoRequest{})
		if err != nil {
			return nil, err
		}
		member[info.NodeId] = i
	}
	admin := adminpb.NewAdminClient(t.conns[0])
	list, err := admin.ListRanges(ctx, &adminpb.ListRangesRequest{})
	if err != nil {
		return nil, err
	}
	for i := range led {
		led[i] = -1
		at := slices.IndexFunc(list.Ranges, func(r *adminpb.RangeInfo) bool {
			return string(r.Desc.Start) <= keyOf(i) && (len(r.Desc.End) == 0 || keyOf(i) < string(r.Desc.End))
		})
		if at < 0 {
			return nil, fmt.Errorf("no range has %s", keyOf(i))
		}
		r, err := admin.DescribeRange(ctx, &adminpb.DescribeRangeRequest{RangeId: list.Ranges[at].Desc.RangeId})
		if err != nil {
			return nil, err
		}
		for _, replica := range r.Range.Desc.Replicas {
			if replica.ReplicaId == r.GetRaft().GetLeaderReplicaId() {
				led[i] = member[replica.NodeId]
			}
		}
	}
	return led, nil
}

// fault does a fault and returns what the clients noticed, until all has been well for a while again.
func (t *trial) fault(ctx context.Context, name string, atLeader bool, rng *rand.Rand) (*outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, tooLong)
	defer cancel()
	k := kinds[slices.IndexFunc(kinds, func(k kind) bool { return k.name == name })]
	if err := t.well(ctx, t.Settle, -1); err != nil {
		return nil, err
	}
	leader := t.leader(ctx)
	hit := leader
	if !atLeader || hit < 0 {
		hit = (max(leader, 0) + 1 + rng.IntN(len(t.conns)-1)) % len(t.conns)
	}
	led, err := t.leaders(ctx, leader)
	if err != nil {
		return nil, err
	}
	for _, c := range t.clients {
		c.reset()
	}
	if err := k.begin(ctx, t, hit); err != nil {
		return nil, err
	}
	if err := t.well(ctx, t.Settle, hit); err != nil {
		return nil, err
	}
	if err := k.end(ctx, t, hit); err != nil {
		return nil, err
	}
	if err := t.well(ctx, t.Settle, -1); err != nil {
		return nil, err
	}
	out := &outcome{server: t.server, kind: name, atLeader: hit == leader, errors: make(map[string]int)}
	for _, c := range t.clients {
		longest, errs := c.noticed()
		if c.member == hit {
			continue
		}
		for text, n := range errs {
			out.errors[text] += n
		}
		out.any = max(out.any, longest)
		if led[c.key] >= 0 && led[c.key] != hit && leader != hit {
			out.elsewhere = max(out.elsewhere, longest)
			out.ledElsewhere++
		}
	}
	fmt.Printf("%-7s %-10s leader %-5v longest pause of any key %8s, of %3d clients of keys led elsewhere %8s, %d errors\n", out.server, out.kind, out.atLeader,
		out.any.Round(time.Millisecond), out.ledElsewhere, out.elsewhere.Round(time.Millisecond), out.countErrors())
	return out, nil
}

// well waits until every client, but for those of one member, has had all its puts answered for a while.
func (t *trial) well(ctx context.Context, long time.Duration, except int) error {
	begin := time.Now()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		all := true
		for _, c := range t.clients {
			if c.member != except && !c.wellSince(begin, long) {
				all = false
				break
			}
		}
		if all {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("clients are not served again: %w", ctx.Err())
		}
	}
}
