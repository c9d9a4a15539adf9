package main

import (
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// options are the flags. The exported ones go into the JSON output, with durations in nanoseconds.
type options struct {
	targets             []target
	kubernetes, kwok    string
	dir, json, profiles string
	limit               time.Duration

	Members int           `json:"members"`
	Nodes   int           `json:"nodes"`
	Pods    int           `json:"pods"`
	Rounds  int           `json:"rounds"`
	Settle  time.Duration `json:"settle"`
	Rest    time.Duration `json:"rest"`
	Faults  bool          `json:"faults"`
}

// target is a store. system is "etcd" or "hawser", and binary is Hawser's.
type target struct{ name, system, binary string }

func parse(args []string) (*options, error) {
	var o options
	flags := flag.NewFlagSet("controlplane", flag.ContinueOnError)
	targets := flags.String("targets", "", "stores to compare: etcd, hawser, or NAME=BINARY for another build of Hawser (default etcd,hawser; hawser with -faults)")
	hawser := flags.String("hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flags.StringVar(&o.kubernetes, "kubernetes", "", "directory of kube-apiserver, kube-controller-manager and kube-scheduler (default: PATH)")
	flags.StringVar(&o.kwok, "kwok", "kwok", "binary of KWOK's controller")
	flags.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for data and logs, on a disk; they are kept only after a failure")
	flags.StringVar(&o.json, "json", filepath.Join("bin", "bench-controlplane.json"), "file for the results")
	flags.StringVar(&o.profiles, "profiles", "", "directory for the members' CPU profiles at rest")
	flags.IntVar(&o.Members, "members", 3, "members of each store")
	flags.IntVar(&o.Nodes, "nodes", 100, "Kubernetes nodes")
	flags.IntVar(&o.Pods, "pods", 1000, "pods, in deployments of a hundred")
	flags.IntVar(&o.Rounds, "rounds", 3, "rolling updates on each store")
	flags.DurationVar(&o.Settle, "settle", 15*time.Second, "time between the updates and the measurement at rest")
	flags.DurationVar(&o.Rest, "rest", 30*time.Second, "length of the measurement at rest")
	flags.BoolVar(&o.Faults, "faults", false, "keep three replicas, and split ranges and kill the sequencer during each update")
	flags.DurationVar(&o.limit, "limit", 30*time.Minute, "fail the run after this time")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	switch {
	case flags.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case min(o.Members, o.Nodes, o.Pods, o.Rounds) < 1 || min(o.Rest, o.limit) <= 0:
		return nil, errors.New("-members, -nodes, -pods, -rounds, -rest and -limit must be positive")
	case o.Settle < 0:
		return nil, errors.New("-settle must not be negative")
	case o.Pods > o.Nodes*podsPerNode/2:
		return nil, fmt.Errorf("-pods must be at most %d times -nodes, to leave space for an update", podsPerNode/2)
	case o.Faults && o.Members < 3:
		return nil, errors.New("-faults needs at least three members")
	}
	if *targets == "" {
		*targets = "etcd,hawser"
		if o.Faults {
			*targets = "hawser"
		}
	}
	for text := range strings.SplitSeq(*targets, ",") {
		name, binary, _ := strings.Cut(text, "=")
		t := target{name: name, system: "hawser", binary: binary}
		switch {
		case text == "etcd" && o.Faults:
			return nil, errors.New("-faults applies only to Hawser")
		case text == "etcd":
			t.system = "etcd"
		case text == "hawser":
			t.binary = *hawser
		case name == "" || binary == "":
			return nil, fmt.Errorf("-targets: %q is not etcd, hawser or NAME=BINARY", text)
		}
		if slices.ContainsFunc(o.targets, func(other target) bool { return other.name == name }) {
			return nil, fmt.Errorf("%s is named twice; use -rounds to repeat it", name)
		}
		o.targets = append(o.targets, t)
	}
	return &o, nil
}
