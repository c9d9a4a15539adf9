package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// cluster is a running layout.
type cluster struct {
	*harness.Cluster
	layout
	// entries are the connections that clients use.
	entries []*grpc.ClientConn
	// launcherDir has the script that starts the servers.
	launcherDir string
}

// start starts a cluster without rations, and prepares it.
func (o *options) start(ctx context.Context, l layout) (*cluster, error) {
	binary, err := o.binary(l.binary)
	if err != nil {
		return nil, err
	}
	dir, err := filepath.Abs(o.dir)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	c := &cluster{layout: l}
	if c.launcherDir, err = os.MkdirTemp(dir, "launcher-"); err != nil {
		return nil, err
	}
	opt := processes.Options{Dir: dir, Members: l.members, Flags: []string{"--heartbeat-interval", "300", "--election-timeout", "3000", "--enable-pprof"}}
	if l.grown {
		opt.Members = replicas
	}
	if l.binary != etcd {
		opt.Flags = append(opt.Flags, "--replicas", strconv.Itoa(replicas))
	}
	if opt.Binary, err = launcher(c.launcherDir, binary, o.share); err == nil {
		c.Cluster, err = harness.Start(ctx, opt)
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(c.launcherDir))
	}
	c.Keep, c.entries = o.keep, c.Conns
	if l.binary != etcd {
		if err := c.prepare(ctx, binary, o.keys); err != nil {
			c.stop()
			return nil, err
		}
	}
	return c, nil
}

// prepare applies the options of Hawser's layout.
func (c *cluster) prepare(ctx context.Context, binary string, keys int) error {
	if err := c.AwaitVersion(ctx); err != nil {
		return err
	}
	var boundaries [][]byte
	for i := 1; i < c.ranges; i++ {
		boundaries = append(boundaries, key(i*keys/c.ranges))
	}
	if err := c.Split(ctx, boundaries); err != nil {
		return err
	}
	if c.fixed {
		out, err := exec.CommandContext(ctx, binary, "cluster", "set", "planner=off", "--endpoints", c.Members[0].Client).CombinedOutput()
		if err != nil {
			return fmt.Errorf("turning the planner off: %w\n%s", err, out)
		}
	}
	if !c.proxies {
		return nil
	}
	for range replicas {
		if _, err := c.StartProxy(ctx, "--enable-pprof"); err != nil {
			return err
		}
	}
	var err error
	c.entries, err = c.Connect(c.Proxies, c.members)
	return err
}

// servers returns the members and the proxies.
func (c *cluster) servers() []*processes.Member { return slices.Concat(c.Members, c.Proxies) }

func (c *cluster) stop() {
	c.Stop()
	if err := os.RemoveAll(c.launcherDir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}
