// Command tenants measures what a tenant costs beside a private etcd, what its neighbours notice of
// its arrival, its removal or its misbehaviour, the CPU of its puts, and what its history costs.
// docs/reference/tenants.md has the method and the figures.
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
	hawser, release, dir             string
	tenants, etcds, keys, valueBytes int
	removedKeys, rate, turns, puts   int
	versions, periods, moves         int
	period                           time.Duration
	offenders, many, megabytes       int
	maxSlowdown                      float64
	ways                             []string
	// serverFlags come after the usual ones.
	serverFlags []string
}

// parts each start their own servers.
var parts = map[string]func(context.Context, options) error{
	"etcd": footprintOfEtcds, "hawser": footprintOfTenants, "removal": measureRemoval, "put": measurePuts,
	"disk": measureDisk, "collection": measureCollection, "plain": comparePlainCPU, "neighbour": measureNeighbour, "moves": measureMoves,
}

func main() { harness.Main("tenants", run) }

func run(ctx context.Context, args []string) error {
	var o options
	flags := flag.NewFlagSet("tenants", flag.ContinueOnError)
	list := flags.String("parts", "etcd,hawser,removal,put,disk,collection,plain", "what to measure; there are also neighbour and moves")
	flags.StringVar(&o.hawser, "hawser", "bin/hawser", "the server's binary")
	flags.StringVar(&o.release, "release", "bin/releases/e0529a7/hawser", "the binary that the part plain compares with")
	flags.IntVar(&o.versions, "versions", 200_000, "versions that a round of compactions removes")
	flags.IntVar(&o.periods, "periods", 45, "periods for which the disk is watched")
	flags.StringVar(&o.dir, "dir", "bin/bench", "directory for the data, on a disk; what is made there is removed")
	flags.IntVar(&o.tenants, "tenants", 1000, "tenants of the Hawser cluster")
	flags.IntVar(&o.etcds, "etcds", 10, "etcd clusters, each with one client")
	flags.IntVar(&o.moves, "moves", 20, "etcds that move in at once")
	flags.IntVar(&o.keys, "keys", 1000, "keys of each tenant and each etcd; a tenth of it beside the removal")
	flags.IntVar(&o.valueBytes, "value-bytes", 256, "size of a value, which is random")
	flags.DurationVar(&o.period, "period", 20*time.Second, "interval of a client's renewals and compactions, and length of a measurement")
	flags.IntVar(&o.removedKeys, "removed-keys", 1_000_000, "keys of the tenant that is removed")
	flags.IntVar(&o.rate, "rate", 400, "requests per second of its neighbours together")
	flags.IntVar(&o.turns, "turns", 30, "pairs of turns in which puts are compared; a fifth of it for rounds of compactions")
	flags.IntVar(&o.puts, "puts", 2000, "puts in a turn")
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
	if flags.NArg() > 0 || min(o.moves, o.tenants, o.etcds, o.keys, o.valueBytes, o.removedKeys, o.rate, o.turns, o.puts, o.versions, o.periods, o.offenders, o.many, o.megabytes) < 1 || o.period < 2*time.Second {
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
