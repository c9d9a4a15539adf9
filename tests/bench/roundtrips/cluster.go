package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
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
	*harness.Cluster
	layout layout
	span   time.Duration
	// conns lead to each member, or only to the proxy.
	conns []*grpc.ClientConn
}

func (o *options) start(ctx context.Context, binary string, l layout) (_ *cluster, err error) {
	ctx, cancel := context.WithTimeout(ctx, rowPatience+o.settle)
	defer cancel()
	c := &cluster{layout: l, span: o.span}
	var flags []string
	if l.ranges > 0 {
		if l.members > 5 {
			flags = []string{"--replicas", "3"}
		}
		flags = append(flags, o.hawserFlags...)
	}
	c.Cluster, err = harness.Start(ctx, processes.Options{Binary: binary, Dir: o.dir, Members: l.members, Flags: flags, PeerDelay: o.delay})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			c.Stop()
		}
	}()
	c.conns = c.Conns
	if l.proxy {
		if _, err := c.StartProxy(ctx); err != nil {
			return nil, err
		}
		if c.conns, err = c.Connect(c.Proxies, 1); err != nil {
			return nil, err
		}
	}
	if l.ranges > 0 {
		var boundaries [][]byte
		for i := 1; i < l.ranges; i++ {
			boundaries = append(boundaries, keyIn(i*slots/l.ranges, ""))
		}
		if err := c.AwaitVersion(ctx); err != nil {
			return nil, err
		}
		if err := c.Split(ctx, boundaries); err != nil {
			return nil, err
		}
	}
	return c, c.settle(ctx, o.settle)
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
		st, err := c.Admin().ClusterStatus(ctx, &adminpb.ClusterStatusRequest{})
		if err != nil || st.GetJobs() == 0 {
			return err
		}
	}
}

// writeAllSlots puts the key that the probes use in each slot.
func (c *cluster) writeAllSlots(ctx context.Context) error {
	return harness.Together(ctx, slots, func(ctx context.Context, slot int) error {
		return put(ctx, c.conns[slot%len(c.conns)], keyIn(slot, probeKey))
	})
}

// placement returns how many ranges there are, and how many each connection's node holds and leads.
func (c *cluster) placement(ctx context.Context) (ranges int, held, led []int, err error) {
	list, err := c.Admin().ListRanges(ctx, &adminpb.ListRangesRequest{})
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
