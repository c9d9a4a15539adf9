// Command failover measures what clients notice when a member of a cluster of three fails: of real etcd and of Hawser, in turn, with
// default flags. It prints how long a key was not written at most, for each kind of fault, as a table for docs/benchmarks.md. It
// judges nothing: no figure makes it fail.
//
//	go run ./tests/failover       everything, about an hour
//	go run ./tests/failover -h    all options
//
// Each of the keys has a client at every member, with one put under way and the next soon after the answer. Half of the faults hit the
// member that leads (of Hawser: that has the sequencer), half another. Only clients of the members that live are judged; those of the
// member that fails would find another one.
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

	"github.com/hawser-kv/hawser/tests/etcdtools"
	"github.com/hawser-kv/hawser/tests/processes"
)

// options are the sizes of a run.
type options struct {
	Keys, Faults, Rounds int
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
	if o.Keys < 1 || o.Faults < 1 || o.Rounds < 1 {
		return nil, errors.New("-keys, -faults and -rounds: at least 1")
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
	r := &report{}
	// What was measured before a failure is still worth reading.
	defer r.print(os.Stdout, o)
	for round := range o.Rounds {
		servers := slices.Clone(o.Servers)
		if round%2 == 1 {
			slices.Reverse(servers)
		}
		for _, name := range servers {
			if err := o.round(ctx, round, name, binaries[name], r); err != nil {
				return fmt.Errorf("round %d, %s: %w", round+1, name, err)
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
func (o *options) round(ctx context.Context, round int, name, binary string, r *report) (err error) {
	dir, err := os.MkdirTemp(o.Dir, name+"-")
	if err != nil {
		return err
	}
	defer func() {
		if err == nil {
			err = os.RemoveAll(dir)
		} else {
			fmt.Println("data and logs:", dir)
		}
	}()
	opt := processes.Options{Binary: binary, Dir: dir}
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
