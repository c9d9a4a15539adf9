package main

import (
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

// options are the flags. The exported ones go into the JSON output, with durations in nanoseconds.
type options struct {
	targets           []target
	hawser, dir, json string
	profiles          string
	limit             time.Duration

	// Members is that of the first target.
	Members       int           `json:"members"`
	Replicas      int           `json:"replicas"`
	RangeMaxBytes uint64        `json:"rangeMaxBytes"`
	HawserFlags   string        `json:"hawserFlags"`
	Delay         time.Duration `json:"delay"`
	Seed          uint64        `json:"seed"`
	Pods          int           `json:"pods"`
	Nodes         int           `json:"nodes"`
	Clients       int           `json:"clients"`
	CompactEvery  time.Duration `json:"compactEvery"`
	ListEvery     time.Duration `json:"listEvery"`
	StreamLists   bool          `json:"streamLists"`
	EventTTL      time.Duration `json:"eventTTL"`
	Rounds        int           `json:"rounds"`
	Settle        time.Duration `json:"settle"`
	Common        int           `json:"common"`
	Duration      time.Duration `json:"duration"`
	Search        bool          `json:"search"`
	Scrub         bool          `json:"scrub"`
	Rates         []int         `json:"rates"`
	Step          time.Duration `json:"step"`
	P99           time.Duration `json:"p99"`
	Soak          time.Duration `json:"soak"`
	ReportEvery   time.Duration `json:"reportEvery"`
}

func parse(args []string) (*options, error) {
	var o options
	var members []int
	flags := flag.NewFlagSet("kube", flag.ContinueOnError)
	systems := flags.String("targets", "", "systems to measure in turn (default etcd,hawser; hawser with -replicas or -soak)")
	flags.Func("members", "cluster sizes to measure in turn, such as 3,6 (default 3; 1 with -soak)", harness.Numbers(&members))
	flags.IntVar(&o.Replicas, "replicas", 0, "replicas of each of Hawser's ranges (default: the server's)")
	flags.Func("range-max", "Hawser's range-max-bytes, such as 32MiB (default: the server's)", func(text string) (err error) {
		o.RangeMaxBytes, err = humanize.ParseBytes(text)
		return err
	})
	flags.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flags.StringVar(&o.HawserFlags, "hawser-flags", "", "more flags for hawser, separated by spaces")
	flags.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data, on a disk; what is made there is removed")
	flags.StringVar(&o.json, "json", filepath.Join("bin", "bench-kube.json"), "file for the results")
	flags.StringVar(&o.profiles, "profiles", "", "directory for the members' CPU profiles at the fixed rate")
	flags.DurationVar(&o.Delay, "delay", 2*time.Millisecond, "round-trip time between members")
	flags.Uint64Var(&o.Seed, "seed", 1, "seed of the objects and their order")
	size := flags.String("size", "500MB", "total size of the stored pods")
	flags.IntVar(&o.Pods, "pods", 0, "number of stored pods, instead of -size")
	flags.IntVar(&o.Nodes, "nodes", 0, "number of Kubernetes nodes (default: one for 50 pods, and at least 100)")
	flags.IntVar(&o.Clients, "clients", 600, "most writes in flight")
	flags.DurationVar(&o.CompactEvery, "compact-every", 30*time.Second, "time between compactions; the warm-up takes twice this")
	flags.DurationVar(&o.ListEvery, "list-every", 5*time.Second, "time between lists of a namespace's pods")
	flags.BoolVar(&o.StreamLists, "stream-lists", false, "list with RangeStream instead of pages")
	flags.DurationVar(&o.EventTTL, "event-ttl", time.Minute, "lifetime of Event objects")
	flags.IntVar(&o.Rounds, "rounds", 1, "rounds over all targets, each on a new cluster")
	flags.DurationVar(&o.Settle, "settle", 10*time.Second, "how long Hawser's planner must be idle after the fill")
	flags.IntVar(&o.Common, "common", 500, "the fixed rate, in writes a second")
	flags.DurationVar(&o.Duration, "duration", time.Minute, "how long the fixed rate is measured")
	flags.BoolVar(&o.Search, "search", true, "find the highest rate")
	flags.BoolVar(&o.Scrub, "scrub", false, "compare Hawser without a scrub and during its first pass, at the fixed rate")
	flags.Func("rates", "rates to try instead of searching, such as 500,1000", harness.Numbers(&o.Rates))
	flags.DurationVar(&o.Step, "step", 10*time.Second, "how long each rate is tried")
	flags.DurationVar(&o.P99, "p99", time.Second, "bound on the p99 of writes and of event delivery")
	flags.DurationVar(&o.Soak, "soak", 0, "run the fixed rate for this long, instead of the comparison")
	flags.DurationVar(&o.ReportEvery, "report-every", time.Minute, "time between the lines of a soak")
	flags.DurationVar(&o.limit, "limit", 0, "fail the run after this time (default: no limit)")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	bytes, err := humanize.ParseBytes(*size)
	switch {
	case flags.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case err != nil || bytes < meanPodBytes:
		return nil, fmt.Errorf("-size %s: want a size such as 500MB or 4GB", *size)
	case min(o.Clients, o.Rounds, o.Common) < 1:
		return nil, errors.New("-clients, -rounds and -common must be positive")
	case min(o.CompactEvery, o.ListEvery, o.EventTTL, o.Duration, o.Step, o.P99, o.ReportEvery) <= 0:
		return nil, errors.New("-compact-every, -list-every, -event-ttl, -duration, -step, -p99 and -report-every must be positive")
	case min(o.Pods, o.Nodes, o.Replicas) < 0 || min(o.Delay, o.Settle, o.Soak, o.limit) < 0:
		return nil, errors.New("-pods, -nodes, -replicas, -delay, -settle, -soak and -limit must not be negative")
	}
	if o.Pods == 0 {
		o.Pods = int(bytes / meanPodBytes)
	}
	if o.Nodes == 0 {
		o.Nodes = max(o.Pods/50, 100)
	}
	slices.Sort(o.Rates)
	return &o, o.chooseTargets(*systems, members)
}

func (o *options) chooseTargets(systems string, members []int) error {
	if systems == "" {
		if systems = "etcd,hawser"; o.Replicas > 0 || o.Soak > 0 {
			systems = "hawser"
		}
	}
	if members == nil {
		if members = []int{3}; o.Soak > 0 {
			members = []int{1}
		}
	}
	o.Members = members[0]
	if o.Scrub {
		o.targets, o.Search = scrubTargets(o.Members), false
		return nil
	}
	for _, n := range members {
		for system := range strings.SplitSeq(systems, ",") {
			t := target{name: system, system: system, members: n}
			if len(members) > 1 {
				t.name = fmt.Sprint(system, "-", n)
			}
			if system != "etcd" && system != "hawser" {
				return fmt.Errorf("-targets %s: %q is neither etcd nor hawser", systems, system)
			}
			if slices.Contains(o.targets, t) {
				return fmt.Errorf("%s is named twice; use -rounds to repeat it", t.name)
			}
			o.targets = append(o.targets, t)
		}
	}
	return nil
}
