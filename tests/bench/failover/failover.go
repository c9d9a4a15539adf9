// Package failover measures how long writes pause when one of three members fails.
package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// fault is a way in which a member fails and returns.
type fault struct {
	// atLeader and atOther name the figure that counts the pause, by the member that is hit.
	atLeader, atOther string
	begin, end        func(ctx context.Context, c *harness.Cluster, hit int) error
}

const (
	killed     = "`kill -9` of any member"
	terminated = "SIGTERM to any member"
	silent     = "Another member stalls or is cut off"
)

var faults = []fault{
	{killed, killed, kill, start},
	{terminated, terminated, terminate, start},
	{"The leader's member stalls", silent, stall, resume},
	{"The leader's member is cut off", silent, cut, heal},
}

func kill(_ context.Context, c *harness.Cluster, hit int) error {
	c.Members[hit].Kill()
	return nil
}

func terminate(ctx context.Context, c *harness.Cluster, hit int) error {
	return c.Members[hit].Terminate(ctx)
}
func start(_ context.Context, c *harness.Cluster, hit int) error  { return c.Members[hit].Start() }
func stall(_ context.Context, c *harness.Cluster, hit int) error  { return c.Members[hit].Pause() }
func resume(_ context.Context, c *harness.Cluster, hit int) error { return c.Members[hit].Resume() }
func cut(_ context.Context, c *harness.Cluster, hit int) error    { return links(c, hit, c.Network.Cut) }
func heal(_ context.Context, c *harness.Cluster, hit int) error   { return links(c, hit, c.Network.Heal) }

// links changes both directions between a member and each other one.
func links(c *harness.Cluster, hit int, change func(from, to int) error) (err error) {
	for i := range c.Members {
		if i != hit {
			err = errors.Join(err, change(hit, i), change(i, hit))
		}
	}
	return err
}

func keyOf(i int) string { return fmt.Sprintf("key%04d/", i) }

// Pauses does each fault to the leader's member and to another one, and records the longest pause of each round.
// Each of Sizes.Keys has a range, and a client at every member. All is well for Sizes.Settle between two steps.
func Pauses(ctx context.Context, r *harness.Run) error {
	spec := harness.Spec{Isolated: true}
	for i := 1; i < r.Keys; i++ {
		spec.Splits = append(spec.Splits, []byte(keyOf(i)))
	}
	return r.Alone(ctx, spec.Rivals(), func(c *harness.Cluster) error {
		t := trial{cluster: c, settle: r.Settle}
		defer t.startClients(ctx, r.Keys)()
		longest := map[string]time.Duration{}
		var names []string
		for _, atLeader := range []bool{true, false} {
			for _, f := range faults {
				name := f.atOther
				if atLeader {
					name = f.atLeader
				}
				took, err := t.suffer(ctx, f, atLeader)
				if err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
				longest[name] = max(longest[name], took)
				if !slices.Contains(names, name) {
					names = append(names, name)
				}
			}
		}
		for _, name := range names {
			r.Show(c.Name, name, longest[name].Seconds(), harness.Seconds)
		}
		return nil
	})
}

// trial is a cluster with clients.
type trial struct {
	cluster *harness.Cluster
	settle  time.Duration
	clients []*client
}

func (t *trial) startClients(ctx context.Context, keys int) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	conns := t.cluster.Conns
	for i := range keys * len(conns) {
		// The clients are spread over their period, so that one of them meets a pause at its very start.
		offset := every * time.Duration(i) / time.Duration(keys*len(conns))
		t.clients = append(t.clients, newClient(ctx, conns[i/keys], i%keys, i/keys, offset))
	}
	return func() {
		cancel()
		for _, c := range t.clients {
			<-c.done
		}
	}
}

// suffer does a fault, and returns the longest pause until the member is back. Only the clients of the other
// members count, because those of the member that fails would find another one.
func (t *trial) suffer(ctx context.Context, f fault, atLeader bool) (longest time.Duration, _ error) {
	const nobody = -1
	if err := t.awaitWell(ctx, nobody); err != nil {
		return 0, err
	}
	hit, err := t.leader(ctx)
	if err == nil && !atLeader {
		hit, err = t.busiestBeside(ctx, hit)
	}
	if err != nil {
		return 0, err
	}
	for _, c := range t.clients {
		c.reset()
	}
	if err := f.begin(ctx, t.cluster, hit); err != nil {
		return 0, err
	}
	if err := t.awaitWell(ctx, hit); err != nil {
		return 0, err
	}
	if err := f.end(ctx, t.cluster, hit); err != nil {
		return 0, err
	}
	if err := t.awaitWell(ctx, nobody); err != nil {
		return 0, err
	}
	for _, c := range t.clients {
		if c.member != hit {
			longest = max(longest, c.noticed())
		}
	}
	return longest, nil
}

// leader returns the member that leads etcd, or that has Hawser's sequencer.
func (t *trial) leader(ctx context.Context) (leader int, _ error) {
	err := harness.Retry(ctx, 10*time.Millisecond, func() error {
		for i, conn := range t.cluster.Conns {
			if st, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{}); err == nil && st.Leader == st.Header.MemberId {
				leader = i
				return nil
			}
		}
		return errors.New("no member leads")
	})
	return leader, err
}

// busiestBeside returns the other member that leads the most ranges. One that leads none would hide the pause.
func (t *trial) busiestBeside(ctx context.Context, leader int) (int, error) {
	members := t.cluster.Members
	first, second := (leader+1)%len(members), (leader+2)%len(members)
	if t.cluster.Name == harness.Etcd {
		return first, nil
	}
	status, err := t.cluster.Admin().ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
	leads := map[string]uint64{}
	for _, n := range status.GetNodes() {
		leads[n.Name] = n.GetLeaders()
	}
	if leads[members[second].Name] > leads[members[first].Name] {
		return second, err
	}
	return first, err
}

// awaitWell waits until all clients, except those of one member, have had their puts answered for a while.
func (t *trial) awaitWell(ctx context.Context, except int) error {
	begin := time.Now()
	return harness.Retry(ctx, 10*time.Millisecond, func() error {
		if slices.ContainsFunc(t.clients, func(c *client) bool { return c.member != except && !c.wellSince(begin, t.settle) }) {
			return errors.New("some clients are not served")
		}
		return nil
	})
}
