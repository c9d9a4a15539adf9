// Command tenants checks what a quiet tenant notices while many etcds move in, or beside a tenant that
// misbehaves. docs/internals/measuring.md has the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

type options struct {
	hawser, dir                      string
	tenants, moves, keys, valueBytes int
	period                           time.Duration
	offenders, many, megabytes       int
	maxSlowdown                      float64
	ways                             []string
	// serverFlags come after the usual ones.
	serverFlags []string
}

// parts each start their own servers.
var parts = map[string]func(context.Context, options) error{"neighbour": measureNeighbour, "moves": measureMoves}

func main() { harness.Main("tenants", run) }

func run(ctx context.Context, args []string) error {
	var o options
	flags := flag.NewFlagSet("tenants", flag.ContinueOnError)
	list := flags.String("parts", "neighbour,moves", "what to check")
	flags.StringVar(&o.hawser, "hawser", "bin/hawser", "the server's binary")
	flags.StringVar(&o.dir, "dir", "bin/bench", "directory for the data, on a disk; what is made there is removed")
	flags.IntVar(&o.moves, "moves", 20, "etcds that move in at once")
	flags.IntVar(&o.keys, "keys", 1000, "keys of each etcd")
	flags.IntVar(&o.valueBytes, "value-bytes", 256, "size of a value, which is random")
	flags.DurationVar(&o.period, "period", 20*time.Second, "length of a measurement")
	flags.IntVar(&o.offenders, "offenders", 16, "connections of the misbehaving neighbour")
	flags.IntVar(&o.many, "many", 100_000, "its watchers or leases")
	flags.IntVar(&o.megabytes, "megabytes", 20, "MiB of values in what it does not read")
	flags.Float64Var(&o.maxSlowdown, "max-slowdown", 3, "fail if it multiplies the quiet tenant's p99 by more; 0 for no bound")
	flags.Func("way", "run only this misbehaviour and busy; may be repeated", func(name string) error {
		if o.ways = append(o.ways, name); !slices.ContainsFunc(ways, func(w way) bool { return w.name == name }) {
			return errors.New("no such way")
		}
		return nil
	})
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 || min(o.moves, o.keys, o.valueBytes, o.offenders, o.many, o.megabytes) < 1 || o.period < 2*time.Second {
		return errors.New("give only flags, positive numbers, and a period of at least 2s")
	}
	names := strings.Split(*list, ",")
	for _, name := range names {
		if parts[name] == nil {
			return fmt.Errorf("-parts: unknown part %q", name)
		}
	}
	machine, err := harness.DescribeMachine(o.dir)
	if err != nil {
		return err
	}
	fmt.Printf("%+v\n", machine)
	for _, name := range names {
		if err := parts[name](ctx, o); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
