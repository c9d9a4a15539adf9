// Command failover measures what clients notice when a member of a cluster of three fails: of real etcd and of Hawser, in turn, with
// default flags. It prints how long a key was not written at most, for each kind of fault, as a table for docs/reference/benchmarks.md. It
// judges nothing: no figure makes it fail.
//
//	go run ./tests/bench/failover       everything, about an hour
//	go run ./tests/bench/failover -h    all options
//
// Each of the keys has a client at every member, with one put under way and the next soon after the answer. Half of the faults hit the
// member that leads (of Hawser: that has the sequencer), half another. Only clients of the members that live are judged; those of the
// member that fails would find another one.
//
// The kinds lagging-3 and lagging-5 have clusters of their own, in which the quorum needs a member that has missed -lag-mb of data.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// options are the sizes of a run.
type options struct {
	Keys, Faults, Rounds int
	LagMB, LagRounds     int
	Every, Settle        time.Duration
	Kinds, Servers       []string
	Dir, Hawser          string
	Seed                 uint64
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "failover:", err)
		os.Exit(1)
	}
}

func parse(args []string) (*options, error) {
	o := &options{}
	flags := flag.NewFlagSet("failover", flag.ContinueOnError)
	var kinds, servers string
	flags.IntVar(&o.Keys, "keys", 64, "keys, and ranges of Hawser: each has a range of its own")
	flags.IntVar(&o.Faults, "faults", 30, "faults of each kind, for each server")
	flags.IntVar(&o.Rounds, "rounds", 5, "the servers change as often; each round has new clusters")
	flags.IntVar(&o.LagMB, "lag-mb", 1000, "megabytes that the lagging survivor misses")
	flags.IntVar(&o.LagRounds, "lag-rounds", 3, "runs of each lagging kind, for each server")
	flags.DurationVar(&o.Every, "every", 100*time.Millisecond, "a client's pause between an answer and its next put")
	flags.DurationVar(&o.Settle, "settle", time.Second, "how long all is well before and after a fault")
	flags.StringVar(&kinds, "kinds", strings.Join(kindNames(), ","), "kinds of faults")
	flags.StringVar(&servers, "servers", "etcd,hawser", "servers")
	flags.StringVar(&o.Dir, "dir", filepath.Join("bin", "failover"), "directory for the data, on a disk; what is made there is removed, unless the run fails")
	flags.StringVar(&o.Hawser, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flags.Uint64Var(&o.Seed, "seed", rand.Uint64(), "of the choice of members")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	o.Kinds, o.Servers = strings.Split(kinds, ","), strings.Split(servers, ",")
	for _, k := range o.Kinds {
		if !slices.Contains(kindNames(), k) {
			return nil, fmt.Errorf("kind %q: not one of %s", k, strings.Join(kindNames(), ", "))
		}
	}
	for _, s := range o.Servers {
		if s != "etcd" && s != "hawser" {
			return nil, fmt.Errorf("server %q: etcd or hawser", s)
		}
	}
	if o.Keys < 1 || o.Faults < 1 || o.Rounds < 1 || o.LagMB < 1 || o.LagRounds < 1 {
		return nil, errors.New("-keys, -faults, -rounds, -lag-mb and -lag-rounds: at least 1")
	}
	if o.Settle < o.Every {
		return nil, errors.New("-settle: at least as long as -every, so that each client meets each fault")
	}
	return o, nil
}

func run(ctx context.Context, args []string) error {
	o, err := parse(args)
	if err != nil {
		return err
	}
	binaries := map[string]string{}
	for _, s := range o.Servers {
		if binaries[s], err = o.binary(s); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return err
	}
	if o.Dir, err = filepath.Abs(o.Dir); err != nil {
		return err
	}
	if network, err := processes.NewNetwork(3); err != nil {
		fmt.Println("no partitions:", err)
		o.Kinds = slices.DeleteFunc(o.Kinds, func(k string) bool { return k == partition })
	} else {
		network.Close()
	}
	var lagging []lagKind
	for _, k := range lagKinds {
		if slices.Contains(o.Kinds, k.name) {
			lagging = append(lagging, k)
			o.Kinds = slices.DeleteFunc(o.Kinds, func(name string) bool { return name == k.name })
		}
	}
	// What was measured before a failure is still worth reading.
	lags, r := &lagReport{}, &report{}
	defer lags.print(os.Stdout, o)
	if len(o.Kinds) > 0 {
		defer r.print(os.Stdout, o)
		if err := o.alternate(o.Rounds, func(round int, server, dir string) error {
			return o.round(ctx, round, server, processes.Options{Binary: binaries[server], Dir: dir}, r)
		}); err != nil {
			return err
		}
	}
	for _, k := range lagging {
		if err := o.alternate(o.LagRounds, func(_ int, server, dir string) error {
			return o.lag(ctx, k, server, processes.Options{Binary: binaries[server], Dir: dir}, lags)
		}); err != nil {
			return fmt.Errorf("%s: %w", k.name, err)
		}
	}
	return nil
}

// alternate runs rounds with the servers in changing order. Each run has a directory, which stays if it fails.
func (o *options) alternate(rounds int, run func(round int, server, dir string) error) error {
	for round := range rounds {
		servers := slices.Clone(o.Servers)
		if round%2 == 1 {
			slices.Reverse(servers)
		}
		for _, server := range servers {
			dir, err := os.MkdirTemp(o.Dir, server+"-")
			if err != nil {
				return err
			}
			if err := run(round, server, dir); err != nil {
				fmt.Println("data and logs:", dir)
				return fmt.Errorf("round %d, %s: %w", round+1, server, err)
			}
			if err := os.RemoveAll(dir); err != nil {
				return err
			}
		}
	}
	return nil
}

func (o *options) binary(server string) (string, error) {
	if server == "etcd" {
		return etcdtools.Server.Build()
	}
	path, err := exec.LookPath(o.Hawser)
	if err != nil {
		return "", fmt.Errorf("hawser is not built (make build): %w", err)
	}
	return filepath.Abs(path)
}

// round does a part of the faults to a new cluster.
func (o *options) round(ctx context.Context, round int, name string, opt processes.Options, r *report) (err error) {
	if slices.Contains(o.Kinds, partition) {
		if opt.Network, err = processes.NewNetwork(3); err != nil {
			return err
		}
		defer opt.Network.Close()
	}
	c, err := processes.Start(ctx, opt)
	if err != nil {
		return err
	}
	defer c.Close()
	t, err := newTrial(ctx, c, opt.Network, name, o)
	if err != nil {
		return err
	}
	defer t.close()
	rng := rand.New(rand.NewPCG(o.Seed, uint64(round)))
	for i := round; i < o.Faults; i += o.Rounds {
		for _, kind := range o.Kinds {
			res, err := t.fault(ctx, kind, i%2 == 0, rng)
			if err != nil {
				return fmt.Errorf("%s: %w", kind, err)
			}
			r.add(res)
		}
	}
	return c.Ended()
}
