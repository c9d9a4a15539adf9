package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/support/processes"
)

// The names of the two systems, and of their columns where each has only one.
const (
	Etcd   = "etcd"
	Hawser = "Hawser"
)

// Sizes are what differs between a published run of a section, a quick one, and one that compares two builds.
// Each section says what it does with them.
type Sizes struct {
	Rounds int
	// Keys or MB is the size of the store, and Rate that of a paced load.
	Keys, MB, Rate int
	// Settle precedes a measurement, which takes Time. Period and Step are further durations.
	Settle, Time, Period, Step time.Duration
	// Skip names the clusters and the loads that are left out.
	Skip []string
}

// Run is one run of a section.
type Run struct {
	Sizes
	// Hawser is the binary under test, and Dir the directory for the clusters' data.
	Hawser, Dir string
	// Profiles is a directory for the CPU profiles of Hawser's members, or empty.
	Profiles string
	Recorder
}

// Skips reports whether a cluster or a load is left out.
func (r *Run) Skips(name string) bool { return slices.Contains(r.Skip, name) }

// Spec describes a cluster.
type Spec struct {
	// Name heads its column. The cluster that is named Etcd runs etcd, and all others Hawser.
	Name string
	// Members is 3 if it is 0.
	Members int
	// Flags are for both systems.
	Flags []string
	// Delay is the round trip between members.
	Delay time.Duration
	// Isolated gives each member a network namespace.
	Isolated bool
	// Launcher, if not nil, returns a program that starts the given server.
	Launcher func(binary string) (string, error)
	// Conns is the size of Cluster.Pool. If it is 0, each member has one connection.
	Conns int
	// Proxied clients use the system's standalone proxy, whose work counts as the cluster's.
	Proxied bool

	// The rest applies only to Hawser. Splits are the keys at which ranges start.
	HawserFlags []string
	Splits      [][]byte
}

// Named returns the spec with another name.
func (s Spec) Named(name string) Spec {
	s.Name = name
	return s
}

// Rivals returns the spec for etcd and for Hawser.
func (s Spec) Rivals() []Spec { return []Spec{s.Named(Etcd), s.Named(Hawser)} }

// Start starts a cluster, which the caller stops.
func (r *Run) Start(ctx context.Context, s Spec) (*Cluster, error) {
	// A quota is not what is measured.
	flags := append([]string{"--quota-backend-bytes", fmt.Sprint(1 << 40)}, s.Flags...)
	if s.Name != Etcd {
		flags = append(flags, s.HawserFlags...)
		if s.Proxied {
			flags = append(flags, "--accept-proxies")
		}
	}
	if r.Profiles != "" {
		flags = append(flags, "--enable-pprof")
	}
	binary, err := Binary(s.Name, r.Hawser)
	opt := processes.Options{Binary: binary, Dir: r.Dir, Members: s.Members, Flags: flags, PeerDelay: s.Delay}
	if err == nil && s.Launcher != nil {
		opt.Binary, err = s.Launcher(binary)
	}
	if err == nil && s.Isolated {
		opt.Network, err = processes.NewNetwork(cmp.Or(s.Members, 3))
	}
	if err != nil {
		return nil, err
	}
	c, err := Start(ctx, opt)
	if err != nil {
		return nil, err
	}
	c.Name = s.Name
	if err := r.prepare(ctx, c, s); err != nil {
		c.Stop()
		return nil, err
	}
	return c, nil
}

// prepare applies the parts of a spec that need a running cluster.
func (r *Run) prepare(ctx context.Context, c *Cluster, s Spec) (err error) {
	if s.Name == Etcd && s.Proxied {
		if _, err := c.StartEtcdProxy(ctx); err != nil {
			return err
		}
	}
	if s.Name != Etcd {
		if err := c.AwaitVersion(ctx); err != nil {
			return err
		}
		if err := c.Split(ctx, s.Splits); err != nil {
			return err
		}
		if s.Proxied {
			var flags []string
			if r.Profiles != "" {
				flags = []string{"--enable-pprof"}
			}
			if _, err := c.StartProxy(ctx, flags...); err != nil {
				return err
			}
		}
		if r.Profiles != "" {
			c.profile(ctx, r.Profiles)
		}
	}
	c.Pool, err = c.Connect(c.Entries(), cmp.Or(s.Conns, len(c.Entries())))
	return err
}

// Entries returns the servers that clients connect to: the proxy, or else the members.
func (c *Cluster) Entries() []*processes.Member {
	if len(c.Proxies) > 0 {
		return c.Proxies
	}
	return c.Members
}

// AtOnce starts the clusters, calls measure while all of them run, and stops them.
func (r *Run) AtOnce(ctx context.Context, specs []Spec, measure func(all []*Cluster) error) error {
	var all []*Cluster
	for _, s := range specs {
		if r.Skips(s.Name) {
			continue
		}
		c, err := r.Start(ctx, s)
		if err != nil {
			return fmt.Errorf("starting %s: %w", s.Name, err)
		}
		defer c.Stop()
		all = append(all, c)
	}
	if len(all) == 0 {
		return nil
	}
	err := measure(all)
	for _, c := range all {
		err = errors.Join(err, c.Ended())
	}
	return err
}

// Alone measures a new cluster of each spec in each round, with the machine to itself. The order changes
// with each round, so that a drift of the machine's speed meets all of them.
func (r *Run) Alone(ctx context.Context, specs []Spec, measure func(*Cluster) error) error {
	order := slices.Clone(specs)
	for round := range r.Rounds {
		for _, s := range order {
			if err := r.AtOnce(ctx, []Spec{s}, func(all []*Cluster) error { return measure(all[0]) }); err != nil {
				return fmt.Errorf("round %d, %s: %w", round+1, s.Name, err)
			}
		}
		slices.Reverse(order)
	}
	return nil
}

// Pool is connections to a cluster's members in turn, or to its proxy.
type Pool []*grpc.ClientConn

// Conn returns the connection of the ith client.
func (p Pool) Conn(i int) *grpc.ClientConn { return p[i%len(p)] }
