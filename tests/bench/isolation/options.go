package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// options are the flags. The exported ones are written with the results.
type options struct {
	Members                                 int
	Duration, Interval, Warmup, Delay       time.Duration
	CompactEvery                            time.Duration
	MemoryLimitBytes, ListBytes             uint64
	Writers, Listers, Pagers, Putters       int
	Watchers, WatchConns, QuietRate, Leases int

	memory, turns       bool
	dir, json, profiles string
	targets             []target
	scenarios           []scenario
}

// inTurns reports whether the targets take turns in a scenario. Otherwise each runs alone.
func (o *options) inTurns(scenario string) bool { return o.turns || scenario == smallPuts }

// target is a server binary with its flags.
type target struct {
	name, binary string
	flags        []string
	// proxied is set if clients use a standalone proxy, whose work counts as the server's.
	proxied bool
}

func parse(args []string) (*options, error) {
	o := &options{Members: 3}
	f := flag.NewFlagSet("isolation", flag.ContinueOnError)
	targets := f.String("targets", "", "any of etcd,hawser,proxy,baseline, where proxy is hawser behind a standalone proxy (default etcd and hawser, and baseline with -baseline)")
	names := f.String("scenarios", "alone,bulk,bulk2,list,storm,puts", "any of alone,bulk,bulk2,list,pages,storm,puts")
	hawser := f.String("hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	baseline := f.String("baseline", "", "binary of a hawser without admission control")
	hawserFlags := f.String("hawser-flags", "", "more flags for hawser, separated by spaces")
	baselineFlags := f.String("baseline-flags", "", "more flags for the baseline")
	etcdFlags := f.String("etcd-flags", "", "more flags for etcd")
	f.BoolVar(&o.memory, "memory", false, "run all loads at once on hawser alone, with a memory limit; ignores -targets and -scenarios")
	limit := f.String("memory-limit-bytes", "512MiB", "each node's limit with -memory; 0 does not pass the flag")
	f.DurationVar(&o.Duration, "duration", 0, "measured time of a scenario on a target (default 10s, or 10m with -memory)")
	f.DurationVar(&o.Interval, "interval", 0, "print a row for each interval of this length (default none, or 30s with -memory)")
	f.DurationVar(&o.Warmup, "warmup", 2*time.Second, "time under load before the measurement")
	f.BoolVar(&o.turns, "turns", false, "run all targets at once, in turns and without the quiet client, as puts always does")
	f.DurationVar(&o.Delay, "delay", 0, "round-trip time between members")
	f.DurationVar(&o.CompactEvery, "compact-every", 5*time.Second, "period of compactions beside bulk writers")
	list := f.String("list-size", "200MB", "size of the listed prefix")
	f.IntVar(&o.Writers, "writers", 64, "clients of bulk")
	f.IntVar(&o.Listers, "listers", 16, "clients of list")
	f.IntVar(&o.Pagers, "pagers", 16, "clients of pages")
	f.IntVar(&o.Putters, "putters", 64, "clients of puts")
	f.IntVar(&o.Watchers, "watchers", 10_000, "watchers of storm")
	f.IntVar(&o.WatchConns, "watch-conns", 200, "connections of storm")
	f.IntVar(&o.QuietRate, "quiet-rate", 100, "puts per second of the quiet client")
	f.IntVar(&o.Leases, "leases", 8, "leases of the quiet client")
	f.StringVar(&o.profiles, "profiles", "", "directory for each node's CPU and heap profiles, metrics and log")
	f.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data, on a disk")
	f.StringVar(&o.json, "json", filepath.Join("bin", "bench-isolation.json"), "file for the results")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	var err error
	if o.ListBytes, err = humanize.ParseBytes(*list); err != nil {
		return nil, fmt.Errorf("-list-size: %w", err)
	}
	if o.memory {
		if o.MemoryLimitBytes, err = humanize.ParseBytes(*limit); err != nil {
			return nil, fmt.Errorf("-memory-limit-bytes: %w", err)
		}
		if o.MemoryLimitBytes > 0 {
			*hawserFlags = fmt.Sprintf("--memory-limit-bytes %d %s", o.MemoryLimitBytes, *hawserFlags)
		}
		*targets, *names = "hawser", allLoads
		o.Duration, o.Interval = cmp.Or(o.Duration, 10*time.Minute), cmp.Or(o.Interval, 30*time.Second)
	}
	o.Duration = cmp.Or(o.Duration, 10*time.Second)
	switch {
	case f.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q", f.Arg(0))
	case min(o.Writers, o.Listers, o.Pagers, o.Putters, o.Watchers, o.WatchConns, o.QuietRate, o.Leases) < 1:
		return nil, errors.New("counts and rates must be positive")
	case min(o.Duration, o.CompactEvery) <= 0 || min(o.Interval, o.Warmup, o.Delay) < 0:
		return nil, errors.New("-duration and -compact-every must be positive, and no time may be negative")
	case o.ListBytes < valueBytes || o.ListBytes > 1e9:
		return nil, errors.New("-list-size must be between 4KiB and 1GB")
	}
	known := scenarios(o)
	for name := range strings.SplitSeq(*names, ",") {
		i := slices.IndexFunc(known, func(s scenario) bool { return s.name == name })
		if i < 0 {
			return nil, fmt.Errorf("no scenario %q", name)
		}
		o.scenarios = append(o.scenarios, known[i])
	}
	if *targets == "" {
		if *targets = "etcd,hawser"; *baseline != "" {
			*targets += ",baseline"
		}
	}
	for name := range strings.SplitSeq(*targets, ",") {
		t := target{name: name}
		switch {
		case name == "etcd":
			t.flags = strings.Fields(*etcdFlags)
		case name == "hawser" || name == "proxy":
			t.binary, t.flags, t.proxied = *hawser, strings.Fields(*hawserFlags), name == "proxy"
		case name == "baseline" && *baseline != "":
			t.binary, t.flags = *baseline, strings.Fields(*baselineFlags)
		default:
			return nil, fmt.Errorf("no target %q; there are etcd, hawser, proxy and, with -baseline, baseline", name)
		}
		if t.binary, err = harness.Binary(name, t.binary); err != nil {
			return nil, err
		}
		o.targets = append(o.targets, t)
	}
	return o, nil
}
