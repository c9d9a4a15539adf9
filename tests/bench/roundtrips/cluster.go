package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/processes"
)

// slots is the number of key prefixes. Ranges share them evenly, so every layout gets the same load.
const slots = 64

// keyIn returns a key in a slot, which is taken modulo slots.
func keyIn(slot int, name string) []byte { return fmt.Appendf(nil, "/%02d/%s", slot%slots, name) }

// layout is the shape of a cluster. etcd's has no ranges.
type layout struct {
	members, ranges int
	proxy           bool
}

var layoutSyntax = regexp.MustCompile(`^(proxy-)?([1-9])x([1-9][0-9]?)$`)

func parseLayout(text string) (layout, error) {
	if m := layoutSyntax.FindStringSubmatch(text); m != nil {
		members, _ := strconv.Atoi(m[2]) // the pattern has checked both
		ranges, _ := strconv.Atoi(m[3])
		if ranges <= slots {
			return layout{members, ranges, m[1] != ""}, nil
		}
	}
	return layout{}, fmt.Errorf("layout %q: want one like 3x8 or proxy-3x8, with at most 9 members and %d ranges", text, slots)
}

func (l layout) String() string {
	switch {
	case l.ranges == 0:
		return fmt.Sprint("etcd, ", l.members)
	case l.proxy:
		return fmt.Sprintf("proxy-%dx%d", l.members, l.ranges)
	}
	return fmt.Sprintf("%dx%d", l.members, l.ranges)
}

// etcd returns the layout that this one is compared with.
func (l layout) etcd() layout { return layout{members: l.members} }

// remote reports whether clients reach nodes that lack replicas.
func (l layout) remote() bool { return l.proxy || l.members > 5 }

// cluster is a layout that runs.
type cluster struct {
	*processes.Cluster
	layout layout
	span   time.Duration
	dir    string
	// conns lead to each member, or only to the proxy.
	conns []*grpc.ClientConn
}

func (o *options) start(ctx context.Context, binary string, l layout) (_ *cluster, err error) {
	ctx, cancel := context.WithTimeout(ctx, rowPatience+o.settle)
	defer cancel()
	c := &cluster{layout: l, span: o.span}
	if c.dir, err = os.MkdirTemp(o.dir, "roundtrips-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			c.stop()
		}
	}()
	var flags []string
	if l.ranges > 0 {
		if l.members > 5 {
			flags = []string{"--replicas", "3"}
		}
		flags = append(flags, o.hawserFlags...)
	}
	c.Cluster, err = processes.Start(ctx, processes.Options{Binary: binary, Dir: c.dir, Members: l.members, Flags: flags, PeerDelay: o.delay})
	if err != nil {
		return nil, err
	}
	entries := c.Members
	if l.proxy {
		if _, err := c.StartProxy(ctx); err != nil {
			return nil, err
		}
		entries = c.Proxies
	}
	for _, m := range entries {
		conn, err := m.Conn()
		if err != nil {
			return nil, err
		}
		c.conns = append(c.conns, conn)
	}
	if l.ranges > 0 {
		if err := c.split(ctx); err != nil {
			return nil, err
		}
	}
	return c, c.settle(ctx, o.settle)
}

func (c *cluster) stop() {
	for _, conn := range c.conns {
		_ = conn.Close() // its server is killed next
	}
	if c.Cluster != nil {
		c.Close()
	}
	if err := os.RemoveAll(c.dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}

func (c *cluster) admin() adminpb.AdminClient { return adminpb.NewAdminClient(c.conns[0]) }

// split waits for the newest cluster version and makes the ranges.
func (c *cluster) split(ctx context.Context) error {
	poll := time.NewTicker(50 * time.Millisecond)
	defer poll.Stop()
	for ; ; <-poll.C {
		st, err := c.admin().UpgradeStatus(ctx, &adminpb.UpgradeStatusRequest{})
		if err == nil && st.ClusterVersion == st.TargetVersion {
			break
		}
		if ctx.Err() != nil {
			return fmt.Errorf("waiting for the cluster version: %w", errors.Join(ctx.Err(), err))
		}
	}
	for i := 1; i < c.layout.ranges; i++ {
		at := &adminpb.SplitRangeRequest_Key{Key: keyIn(i*slots/c.layout.ranges, "")}
		if _, err := c.admin().SplitRange(ctx, &adminpb.SplitRangeRequest{At: at}); err != nil {
			return fmt.Errorf("split: %w", err)
		}
	}
	return nil
}

// settle writes to all ranges for the duration, and until no replica moves.
func (c *cluster) settle(ctx context.Context, d time.Duration) error {
	pace := time.NewTicker(200 * time.Millisecond)
	defer pace.Stop()
	for began := time.Now(); ; <-pace.C {
		switch err := c.writeAllSlots(ctx); {
		case err != nil:
			return err
		case time.Since(began) < d:
			continue
		case c.layout.ranges == 0:
			return nil
		}
		st, err := c.admin().ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		if err != nil || st.GetJobs() == 0 {
			return err
		}
	}
}

// writeAllSlots puts the key that the probes use in each slot.
func (c *cluster) writeAllSlots(ctx context.Context) error {
	return together(ctx, slots, func(ctx context.Context, slot int) error {
		return put(ctx, c.conns[slot%len(c.conns)], keyIn(slot, probeKey))
	})
}

// placement returns how many ranges there are, and how many each connection's node holds and leads.
func (c *cluster) placement(ctx context.Context) (ranges int, held, led []int, err error) {
	list, err := c.admin().ListRanges(ctx, &adminpb.ListRangesRequest{})
	if err != nil {
		return 0, nil, nil, err
	}
	held, led = make([]int, len(c.conns)), make([]int, len(c.conns))
	for i, conn := range c.conns {
		st, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return 0, nil, nil, err
		}
		for _, r := range list.Ranges {
			if r.Desc.ReplicaOn(st.Header.MemberId) != nil {
				held[i]++
			}
			if r.LeaderNodeId == st.Header.MemberId {
				led[i]++
			}
		}
	}
	return len(list.Ranges), held, led, nil
}

// emptiest returns the connection to the node with the fewest replicas.
func (c *cluster) emptiest(ctx context.Context) (*grpc.ClientConn, error) {
	if c.layout.proxy {
		return c.conns[0], nil
	}
	_, held, _, err := c.placement(ctx)
	if err != nil {
		return nil, err
	}
	return c.conns[slices.Index(held, slices.Min(held))], nil
}

// describe prints where replicas and leaders have ended up, which explains many figures.
func (c *cluster) describe(ctx context.Context) error {
	if c.layout.ranges == 0 || c.layout.proxy {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, rowPatience)
	defer cancel()
	ranges, held, led, err := c.placement(ctx)
	if err == nil {
		fmt.Fprintf(os.Stderr, "%-10s ends with %d ranges; by member, replicas %v and leaders %v\n", c.layout, ranges, held, led)
	}
	return err
}
