package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// startLimit bounds the start of a cluster.
const startLimit = 2 * time.Minute

// Binary returns the absolute path of a system's server. For Etcd, that is built if necessary.
// For any other name, it is the given binary of Hawser.
func Binary(system, hawser string) (string, error) {
	if system == Etcd {
		return etcdtools.Server.Build()
	}
	path, err := exec.LookPath(hawser)
	if err != nil {
		return "", fmt.Errorf("hawser is not built (make build): %w", err)
	}
	return filepath.Abs(path)
}

// Cluster is a running cluster with a directory of its own.
type Cluster struct {
	*processes.Cluster
	// Dir has the data and the logs. Stop removes it unless Keep is set.
	Dir  string
	Keep bool
	// Conns has a connection to each of the first members.
	Conns []*grpc.ClientConn
	// Network is nil if the members listen on loopback. Otherwise their addresses mean nothing outside it, so
	// reach them only through the cluster's connections, and never give them to another program.
	Network *processes.Network
	// Name and Pool are set by Run.Start. Pool has the connections for the load.
	Name string
	Pool Pool

	opened []*grpc.ClientConn
}

// Start starts a cluster in a new directory below opt.Dir. It takes over opt.Network.
func Start(ctx context.Context, opt processes.Options) (_ *Cluster, err error) {
	defer func() {
		if err != nil && opt.Network != nil {
			opt.Network.Close()
		}
	}()
	if err := os.MkdirAll(opt.Dir, 0o700); err != nil {
		return nil, err
	}
	if opt.Dir, err = os.MkdirTemp(opt.Dir, filepath.Base(opt.Binary)+"-"); err != nil {
		return nil, err
	}
	// Slow requests are counted by the load, and not logged by the server.
	opt.Flags = append([]string{"--warning-unary-request-duration", "1h"}, opt.Flags...)
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	c := &Cluster{Dir: opt.Dir, Network: opt.Network}
	if c.Cluster, err = processes.Start(ctx, opt); err != nil {
		return nil, errors.Join(err, os.RemoveAll(c.Dir))
	}
	if c.Conns, err = c.Connect(c.Members, len(c.Members)); err != nil {
		c.Stop()
		return nil, err
	}
	return c, nil
}

// Connect makes n connections to the members in turn, which Stop closes. They are plain gRPC,
// because a client library would take CPU from the servers.
func (c *Cluster) Connect(members []*processes.Member, n int) (conns []*grpc.ClientConn, _ error) {
	for i := range n {
		m := members[i%len(members)]
		conn, err := grpc.NewClient("passthrough:///"+m.Client, append(m.DialOptions(), grpc.WithDisableRetry(), grpc.WithDisableServiceConfig(),
			grpc.WithInitialWindowSize(4<<20), grpc.WithInitialConnWindowSize(16<<20), grpc.WithReadBufferSize(256<<10))...)
		if err != nil {
			return nil, err
		}
		conns, c.opened = append(conns, conn), append(c.opened, conn)
	}
	return conns, nil
}

// Stop kills the cluster and removes its directory.
func (c *Cluster) Stop() {
	for _, conn := range c.opened {
		_ = conn.Close() // its server is killed next
	}
	c.Close()
	if c.Network != nil {
		c.Network.Close()
	}
	if c.Keep {
		return
	}
	if err := os.RemoveAll(c.Dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}

// Restart starts a member that was stopped, and returns the time to its first linearizable read.
func (c *Cluster) Restart(ctx context.Context, m *processes.Member) (time.Duration, error) {
	begin := time.Now()
	if err := m.Start(); err != nil {
		return 0, err
	}
	err := c.Await(ctx, m)
	return time.Since(begin), err
}

// Admin is Hawser's admin service on the first member.
func (c *Cluster) Admin() adminpb.AdminClient { return adminpb.NewAdminClient(c.Conns[0]) }

// AwaitVersion waits until a new cluster of Hawser has its newest cluster version.
func (c *Cluster) AwaitVersion(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	return Retry(ctx, 50*time.Millisecond, func() error {
		st, err := c.Admin().UpgradeStatus(ctx, &adminpb.UpgradeStatusRequest{})
		if err == nil && st.ClusterVersion != st.TargetVersion {
			err = fmt.Errorf("the cluster has version %d, and not %d", st.ClusterVersion, st.TargetVersion)
		}
		return err
	})
}

// Split makes each key the start of a range.
func (c *Cluster) Split(ctx context.Context, keys [][]byte) error {
	for _, key := range keys {
		if _, err := c.Admin().SplitRange(ctx, &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: key}}); err != nil {
			return fmt.Errorf("split at %s: %w", key, err)
		}
	}
	return nil
}

// Usages has an element for each member of a cluster, and then for each proxy.
type Usages []processes.Usage

// Usages returns what the processes have used, with the exact CPU time. That of a killed one is zero.
func (c *Cluster) Usages() (Usages, error) {
	measured := slices.Concat(c.Members, c.Proxies)
	all := make(Usages, len(measured))
	for i, m := range measured {
		if !m.Running() {
			continue
		}
		var err error
		if all[i], err = m.Usage(); err == nil {
			all[i].CPU, err = processes.CPUTime(m.Pid())
		}
		if err != nil {
			return all, errors.Join(err, c.Ended())
		}
	}
	return all, c.Ended()
}

// PeakMiB returns the largest resident memory that one of the processes has had.
func (all Usages) PeakMiB() float64 {
	var peak int64
	for _, u := range all {
		peak = max(peak, u.PeakBytes)
	}
	return float64(peak) / (1 << 20)
}

// Sum adds up the processes.
func (all Usages) Sum() (sum processes.Usage) {
	for _, u := range all {
		sum.CPU += u.CPU
		sum.PeakBytes += u.PeakBytes
		sum.WrittenBytes += u.WrittenBytes
		sum.ReadBytes += u.ReadBytes
		sum.ResidentBytes += u.ResidentBytes
		sum.AnonymousBytes += u.AnonymousBytes
	}
	return sum
}
