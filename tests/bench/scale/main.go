// Command scale measures how a cluster of real processes grows, and what more nodes gain. It
// prints each figure as soon as it is known. docs/internals/measuring.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

type options struct {
	hawser, dir string
	serverFlags []string
	value       int
	limit       time.Duration

	// Growth.
	megabytes, bulkValue, loaders int
	rangeMaxMiB                   float64
	putRate, listRate             int
	baseline, still, reclaim      time.Duration
	repairAfter                   time.Duration

	// Scale-out.
	nodes, etcdMembers         []int
	ratePerNode, rangesPerNode int
	warmUp, duration           time.Duration
}

var began = time.Now()

// say prints one line with the time since the start.
func say(format string, args ...any) {
	fmt.Printf("%5.0fs  %s\n", time.Since(began).Seconds(), fmt.Sprintf(format, args...))
}

// verdict follows a figure that has a target.
func verdict(met bool, target string) string {
	if met {
		return "[target " + target + ": met]"
	}
	return "[target " + target + ": MISSED]"
}

func main() { harness.Main("scale", run) }

func run(ctx context.Context, args []string) error {
	o := options{nodes: []int{3, 6, 9}, etcdMembers: []int{3}}
	flags := flag.NewFlagSet("scale", flag.ContinueOnError)
	part := flags.String("part", "all", "grow, scale-out or all")
	flags.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flags.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data, on a disk; only the logs are left there")
	serverFlags := flags.String("server-flags", "", "more flags for each Hawser node, separated by spaces")
	flags.IntVar(&o.value, "value", 256, "bytes of a value of the steady load")
	flags.DurationVar(&o.limit, "limit", time.Hour, "ends the run")

	flags.IntVar(&o.megabytes, "mb", 6000, "grow: megabytes to load")
	flags.IntVar(&o.bulkValue, "bulk-value", 128<<10, "grow: bytes of a loaded value")
	flags.IntVar(&o.loaders, "loaders", 16, "grow: puts in flight while loading")
	flags.Float64Var(&o.rangeMaxMiB, "range-max-mib", 0, "grow: range-max-bytes in MiB; 0 keeps the default")
	flags.IntVar(&o.putRate, "puts", 200, "grow: puts per second of the steady load")
	flags.IntVar(&o.listRate, "lists", 50, "grow: lists per second of the steady load")
	flags.DurationVar(&o.baseline, "baseline", 20*time.Second, "grow: how long latency is measured before the cluster grows")
	flags.DurationVar(&o.still, "still", 5*time.Second, "grow: how long the planner must be idle to count as finished")
	flags.DurationVar(&o.reclaim, "reclaim", 30*time.Second, "grow: the longest wait for the old nodes to release disk space")
	flags.DurationVar(&o.repairAfter, "repair-after", 10*time.Second, "grow: the cluster's repair-after")

	flags.Func("nodes", "scale-out: sizes of the Hawser clusters (default 3,6,9)", sizes(&o.nodes, replicas))
	flags.Func("etcd", "scale-out: sizes of the etcd clusters, or empty for none (default 3)", sizes(&o.etcdMembers, 1))
	flags.IntVar(&o.ratePerNode, "rate-per-node", 250, "scale-out: puts per second that each node receives")
	flags.IntVar(&o.rangesPerNode, "ranges-per-node", 4, "scale-out: ranges for each node of the cluster")
	flags.DurationVar(&o.warmUp, "warm-up", 10*time.Second, "scale-out: load before a measurement, while leaders spread")
	flags.DurationVar(&o.duration, "duration", 15*time.Second, "scale-out: length of a measurement")
	if err := flags.Parse(args); err != nil {
		return err
	}
	o.serverFlags = strings.Fields(*serverFlags)
	switch {
	case flags.NArg() > 0 || *part != "all" && *part != "grow" && *part != "scale-out":
		return errors.New("choose what to run with -part grow, -part scale-out or -part all")
	case min(o.megabytes, o.bulkValue, o.loaders, o.putRate, o.listRate, o.ratePerNode, o.rangesPerNode) < 1 || min(o.baseline, o.duration, o.repairAfter) <= 0:
		return errors.New("sizes, rates and durations must be above zero")
	case o.value < stampBytes || max(o.value, o.bulkValue) > 1<<20:
		return fmt.Errorf("-value must be at least %d, and no value may exceed 1 MiB", stampBytes)
	}
	var err error
	if o.hawser, err = harness.Binary("hawser", o.hawser); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, o.limit, fmt.Errorf("not done within %s; raise -limit", o.limit))
	defer cancel()
	debug.SetGCPercent(400) // it shares the machine with the servers
	if *part != "scale-out" {
		err = o.grow(ctx)
	}
	if *part != "grow" && err == nil {
		err = o.scaleOut(ctx)
	}
	return err
}

// sizes parses a list of cluster sizes.
func sizes(into *[]int, least int) func(string) error {
	return func(text string) error {
		*into = nil
		for _, word := range strings.Fields(strings.ReplaceAll(text, ",", " ")) {
			n, err := strconv.Atoi(word)
			if err != nil || n < least {
				return fmt.Errorf("%q is not a number from %d", word, least)
			}
			*into = append(*into, n)
		}
		return nil
	}
}
