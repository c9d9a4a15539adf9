package processes

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/delay"
	"github.com/hawser-kv/hawser/tests/support/ports"
)

// Options say what a cluster is made of.
type Options struct {
	// Binary is the server's: etcd, or what takes its flags.
	Binary string
	// Dir is a directory for data and logs.
	Dir string
	// Members is how many there are; 0: three.
	Members int
	// Flags are appended to the command line of each.
	Flags []string
	// ConfigFile, if not nil, returns the text of a member's --config-file, which replaces all flags.
	ConfigFile func(m *Member, all []*Member, dataDir string) string
	// ClientTLS is what clients of a cluster use whose client port has TLS, for which Flags
	// name the files. nil: it has none. PeerTLS says the same of the peer port.
	ClientTLS *tls.Config
	PeerTLS   bool
	// Network has a place for each member. nil: all listen on the loopback address.
	Network *Network
	// PeerDelay is the round-trip time that a forwarder adds on each peer port, for members and
	// proxies alike. 0: that of HAWSER_PEER_DELAY, if any. It has no effect with ConfigFile.
	PeerDelay time.Duration
	// WrapPeer, if not nil, also puts a forwarder on each peer port, and wraps its connections to the member.
	WrapPeer func(net.Conn) net.Conn
	// ProbeKey is the key that Await reads. "": the first key.
	ProbeKey string
}

// tailBytes of a log stand in errors.
const tailBytes = 8 << 10

// Cluster is several processes that are one etcd.
type Cluster struct {
	// Members in the order of their names: n1, n2 and so on.
	Members []*Member
	// Proxies are those of StartProxy.
	Proxies []*Member

	opt      Options
	token    string
	reserved []*ports.Reservation
	// guard fails the test of Run if a call hangs. It is nil outside tests.
	guard []grpc.DialOption
}

// Start starts a cluster and waits until every member serves.
func Start(ctx context.Context, opt Options) (*Cluster, error) {
	if opt.Members == 0 {
		opt.Members = 3
	}
	if opt.PeerDelay == 0 {
		var err error
		if opt.PeerDelay, err = delay.FromEnvironment(); err != nil {
			return nil, err
		}
	}
	c := &Cluster{opt: opt, token: opt.Dir}
	for range opt.Members {
		if _, err := c.NewMember(); err != nil {
			c.Close()
			return nil, err
		}
	}
	err := c.each(c.Members, (*Member).Start)
	if err == nil {
		err = c.Await(ctx, c.Members...)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Run is Start for a test, at whose end the cluster ends. If the test fails, the ends of
// the members' logs are shown. Its waits and calls have the limits of package deadline.
func Run(tb testing.TB, opt Options) *Cluster {
	tb.Helper()
	c, err := Start(deadline.Context(tb), opt)
	if err != nil {
		tb.Fatal(err)
	}
	c.guard = deadline.DialOptions(tb)
	tb.Cleanup(func() {
		err := c.Ended()
		c.Close()
		if err != nil {
			tb.Error(err)
		}
		if tb.Failed() {
			for _, m := range c.all() {
				tb.Logf("end of the log of %s:\n%s", m.Name, m.Log(tailBytes))
			}
		}
	})
	return c
}

// each does something with members, side by side.
func (c *Cluster) each(members []*Member, do func(*Member) error) error {
	errs := make([]error, len(members))
	var all sync.WaitGroup
	for i, m := range members {
		all.Go(func() { errs[i] = do(m) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// Await waits until each of the members answers a linearizable read.
func (c *Cluster) Await(ctx context.Context, members ...*Member) error {
	ctx, cancel := c.limit(ctx)
	defer cancel()
	return c.each(members, func(m *Member) error { return m.awaitServing(ctx) })
}

// limit gives a test's wait a deadline if it has none.
func (c *Cluster) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok || c.guard == nil {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, deadline.Limit)
}

// Ended returns an error if a process has ended that nobody ended.
func (c *Cluster) Ended() error {
	return c.each(c.all(), func(m *Member) error {
		if p := m.current(); p != nil && p.EndedByItself() {
			return fmt.Errorf("%s ended by itself with %v:\n%s", m.Name, p.State(), m.Log(tailBytes))
		}
		return nil
	})
}

// Close kills all processes. It may be called again.
func (c *Cluster) Close() {
	_ = c.each(c.all(), func(m *Member) error { m.Kill(); return nil }) // it never fails
	for _, r := range c.reserved {
		r.Release()
	}
	c.reserved = nil
}

// Client returns etcd's client of some members, or of all if none is named, as users
// have it.
func (c *Cluster) Client(tb testing.TB, members ...*Member) *clientv3.Client {
	tb.Helper()
	if len(members) == 0 {
		members = c.Members
	}
	cfg := clientv3.Config{Logger: zap.NewNop(), TLS: c.opt.ClientTLS}
	for _, m := range members {
		cfg.Endpoints = append(cfg.Endpoints, m.ClientURL())
	}
	cfg.DialOptions = deadline.DialOptions(tb, c.opt.Network.dialOptions()...)
	client, err := clientv3.New(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = client.Close() }) // the test may have closed it
	return client
}
