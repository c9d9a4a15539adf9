package harness

import (
	"bytes"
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

// Binary returns the absolute path of a system's server. system is "etcd", which is built if
// necessary, or "hawser", whose binary the caller names.
func Binary(system, hawser string) (string, error) {
	if system == "etcd" {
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

	binary string
	opened []*grpc.ClientConn
}

// Start starts a cluster in a new directory below opt.Dir.
func Start(ctx context.Context, opt processes.Options) (_ *Cluster, err error) {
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
	c := &Cluster{Dir: opt.Dir, binary: opt.Binary}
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
	for {
		st, err := c.Admin().UpgradeStatus(ctx, &adminpb.UpgradeStatusRequest{})
		if err == nil && st.ClusterVersion == st.TargetVersion {
			return nil
		}
		if stop := Pause(ctx, 50*time.Millisecond); stop != nil {
			return fmt.Errorf("waiting for the cluster version: %w", errors.Join(stop, err))
		}
	}
}

// Split runs `hawser range split` with a file of keys.
func (c *Cluster) Split(ctx context.Context, keys [][]byte) error {
	if len(keys) == 0 {
		return nil
	}
	cmd := exec.CommandContext(ctx, c.binary, "range", "split", "--endpoints", c.Members[0].Client, "--keys-file", "-", "--command-timeout", "60s")
	cmd.Stdin = bytes.NewReader(append(bytes.Join(keys, []byte{'\n'}), '\n'))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("split at %d keys: %w\n%s", len(keys), err, out[max(0, len(out)-2048):])
	}
	return nil
}

// Processes returns the members, and then the proxies.
func (c *Cluster) Processes() []*processes.Member { return slices.Concat(c.Members, c.Proxies) }

// Entries returns the processes that clients use: the proxies if there are any, or else the members.
func (c *Cluster) Entries() []*processes.Member {
	if len(c.Proxies) > 0 {
		return c.Proxies
	}
	return c.Members
}

// Usages has an element for each of a cluster's Processes.
type Usages []processes.Usage

// Usages returns what the processes have used. That of a killed one is zero.
func (c *Cluster) Usages() (Usages, error) {
	measured := c.Processes()
	all, errs := make(Usages, len(measured)), make([]error, len(measured))
	for i, m := range measured {
		if m.Running() {
			all[i], errs[i] = m.Usage()
		}
	}
	return all, errors.Join(append(errs, c.Ended())...)
}

// Sum adds up the processes.
func (all Usages) Sum() (sum processes.Usage) {
	for _, u := range all {
		sum.CPU += u.CPU
		sum.PeakBytes += u.PeakBytes
		sum.WrittenBytes += u.WrittenBytes
		sum.ResidentBytes += u.ResidentBytes
		sum.AnonymousBytes += u.AnonymousBytes
	}
	return sum
}
