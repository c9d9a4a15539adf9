package main

import (
	"context"
	"strconv"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	replicas   = 3
	maxMembers = 30
)

// cluster has a network of its own, with a link for each member that it will ever have.
type cluster struct {
	*harness.Cluster
	network *processes.Network
	places  int
}

func (o *options) start(ctx context.Context, s scenario) (_ *cluster, err error) {
	opt := processes.Options{Dir: o.dir, Members: s.Members, Flags: []string{"--heartbeat-interval", "300", "--election-timeout", "3000"}}
	work := works[s.Work]
	if work.grows {
		opt.Members = replicas
	}
	switch {
	case s.Etcd && o.etcd != "":
		opt.Binary = o.etcd
	case s.Etcd:
		opt.Binary, err = harness.Binary("etcd", "")
	case work.capsDisk:
		opt.Binary, err = harness.Binary("hawser", o.slowdisk)
		opt.Flags = append(opt.Flags, "--disk-bytes", strconv.Itoa(o.diskBytes))
	default:
		opt.Binary, err = harness.Binary("hawser", o.hawser)
	}
	if err != nil {
		return nil, err
	}
	if !s.Etcd {
		opt.Flags = append(opt.Flags, "--replicas", strconv.Itoa(replicas))
	}
	if opt.Network, err = processes.NewNetwork(s.Members); err != nil {
		return nil, err
	}
	c := &cluster{network: opt.Network, places: s.Members}
	if c.Cluster, err = harness.Start(ctx, opt); err != nil {
		c.network.Close()
		return nil, err
	}
	c.Keep = o.keep
	if !s.Etcd {
		if err := c.AwaitVersion(ctx); err != nil {
			c.stop()
			return nil, err
		}
	}
	return c, nil
}

func (c *cluster) stop() {
	c.Stop()
	c.network.Close()
}

func (c *cluster) capLinks(bitsPerSecond int) error {
	for place := range c.places {
		if err := c.network.Cap(place, bitsPerSecond); err != nil {
			return err
		}
	}
	return nil
}

// prepare splits some keys into four ranges for each member, and waits for a rebalance.
func (c *cluster) prepare(ctx context.Context, keys int) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for i, ranges := 1, 4*len(c.Members); i < ranges; i++ {
		at := &adminpb.SplitRangeRequest_Key{Key: key(i * keys / ranges)}
		if _, err := c.Admin().SplitRange(ctx, &adminpb.SplitRangeRequest{At: at}); err != nil {
			return err
		}
	}
	return c.Rebalance(ctx)
}
