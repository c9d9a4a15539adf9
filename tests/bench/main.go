// Command bench puts the same load on a real etcd and on Hawser, in turn, and prints how they compare. `make bench`
// runs parts of it. It listens on and talks to loopback only, and every part of it has a bound in time.
//
//	go run ./tests/bench            everything, about forty minutes
//	go run ./tests/bench -short     the works on a small store, about two minutes
//	go run ./tests/bench -works objects    4 KB values on a large store
//	go run ./tests/bench -works list,list-versions,list-deleted    lists over history
//	go run ./tests/bench -works replay,resume,prefixes,live -targets etcd,hawser-1,hawser-1+proxy    watches
//	go run ./tests/bench -h         all options
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// options are the sizes of a run; they are kept with its figures.
type options struct {
	objectOptions
	randomOptions
	Targets, Works          []string
	Rounds, Members         int
	Clients, Conns          int
	Keys, Ops, OneOps       int
	ValueBytes              int
	Watchers, WatchPuts     int
	WatchStreams            int
	WatchPrevious           bool
	LargeKeys               int
	CompactRevisions        int
	CompactRate             int
	Splits, HistoryPercent  int
	WorkLimit, TotalLimit   time.Duration
	Dir, Hawser, Etcd, Tool string        `json:"-"`
	Profiles                string        `json:"-"`
	ProfileTime             time.Duration `json:"-"`
	JSON                    string        `json:"-"`
	Keep                    bool          `json:"-"`
}

// bench is one run.
type bench struct {
	options
	values  values
	targets []target
	results []*result
	current progress
}

// progress names what is being measured.
type progress struct {
	work, target string
	round        int
}

func main() { harness.Main("bench", run) }

func run(ctx context.Context, args []string) error {
	b, err := parse(args)
	if err != nil {
		return err
	}
	// Not a deadline: every request would carry it, and servers keep a timer for each that does.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	limit := time.AfterFunc(b.TotalLimit, func() { cancel(fmt.Errorf("not done within %s", b.TotalLimit)) })
	defer limit.Stop()
	// The generator shares the machine with the server: it collects garbage seldom.
	debug.SetGCPercent(400)
	m, err := harness.DescribeMachine(b.Dir)
	if err != nil {
		return err
	}
	if err := b.findBinaries(); err != nil {
		return err
	}
	fmt.Printf("%d cores, %s, %.0f GiB, %s on Linux %s, a synced write takes %.2f ms, load %s, %s\n", m.Cores, m.CPU, m.MemoryGiB,
		m.FileSystem, m.Kernel, m.SyncMillis, m.Load, m.Go)
	runErr := b.measureAll(ctx)
	// What was measured before a failure is still worth reading.
	if !slices.Equal(b.Works, []string{objectsName}) {
		b.report(os.Stdout)
	}
	if b.wants(objectsName) {
		b.reportObjects(os.Stdout)
	}
	if b.JSON != "" {
		runErr = errors.Join(runErr, b.writeJSON(m))
	}
	return runErr
}

// parse reads the options and checks them.
func parse(args []string) (*bench, error) {
	b := &bench{}
	o := &b.options
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	var names, works string
	flags.StringVar(&names, "targets", "etcd,hawser-1,hawser-64", "servers, in turn: etcd, hawser-N with N ranges, hawser-N+proxy behind a standalone proxy, and either with =BINARY for another build")
	flags.StringVar(&works, "works", "put,put1,put8,put64,get,get1,get8,get64,sget,cas,watch,ycsb-a,ycsb-b,ycsb-e,large,compact,split", "what to measure, of: "+strings.Join(workNames(), ", "))
	o.randomOptions.declare(flags)
	flags.IntVar(&o.Rounds, "rounds", 3, "rounds over all targets; large, compact and split run in the first alone")
	flags.IntVar(&o.Members, "members", 1, "members of each server, in processes of their own; with several the works large, compact and split are left out")
	flags.IntVar(&o.Clients, "clients", 256, "clients at a time")
	flags.IntVar(&o.Conns, "conns", 8, "connections they share")
	flags.IntVar(&o.Keys, "keys", 100_000, "keys that put stores and the others use")
	flags.IntVar(&o.Ops, "ops", 100_000, "gets; twice the compare-and-swaps")
	flags.IntVar(&o.OneOps, "one-ops", 3000, "puts and gets of a single client; several do as many each, up to half of -ops")
	flags.IntVar(&o.ValueBytes, "value-bytes", 256, "size of a value")
	flags.IntVar(&o.Watchers, "watchers", 100, "watchers of the whole prefix")
	flags.IntVar(&o.WatchPuts, "watch-puts", 5000, "puts that they see")
	flags.IntVar(&o.WatchStreams, "watch-streams", 200, "streams that the watchers of resume, prefixes and live share")
	flags.BoolVar(&o.WatchPrevious, "watch-previous", false, "resume and prefixes also ask for previous values")
	flags.IntVar(&o.LargeKeys, "large-keys", 2_000_000, "keys of the work large")
	flags.IntVar(&o.CompactRevisions, "compact-revisions", 1_000_000, "revisions of the work compact")
	flags.IntVar(&o.CompactRate, "compact-rate", 2000, "puts a second while compacting")
	flags.IntVar(&o.Splits, "splits", 10_000, "splits of the work split")
	flags.IntVar(&o.HistoryPercent, "history-percent", 100, "share of their keys that the lists over history store")
	flags.DurationVar(&o.WorkLimit, "work-limit", 2*time.Minute, "ends a work early; what was done counts")
	flags.DurationVar(&o.TotalLimit, "limit", time.Hour, "ends the run")
	flags.StringVar(&o.Dir, "dir", filepath.Join("bin", "bench"), "directory for the data, on a disk; what is made there is removed")
	flags.StringVar(&o.Hawser, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flags.StringVar(&o.Etcd, "etcd", "", "binary of etcd; built at the version of tests/support/etcd/go.mod if empty")
	flags.StringVar(&o.Profiles, "profiles", "", "directory for CPU and allocation profiles of every work")
	flags.DurationVar(&o.ProfileTime, "profile-time", 3*time.Second, "length of each profile, in whole seconds")
	flags.StringVar(&o.JSON, "json", filepath.Join("bin", "bench.json"), "file for all figures; none if empty")
	flags.BoolVar(&o.Keep, "keep", false, "leave the data and logs of the servers in -dir")
	o.register(flags)
	short := flags.Bool("short", false, "small sizes, one round, without large, compact and split; what is set explicitly stays")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if *short {
		set := make(map[string]bool)
		flags.Visit(func(f *flag.Flag) { set[f.Name] = true })
		for name, value := range map[string]string{
			"rounds": "1", "keys": "20000", "ops": "20000", "one-ops": "500", "watch-puts": "500", "large-keys": "100000",
			"compact-revisions": "20000", "works": "put,put1,put8,put64,get,get1,get8,get64,sget,cas,watch,ycsb-a,ycsb-b,ycsb-e", "work-limit": "10s", "limit": "5m",
		} {
			if set[name] {
				continue
			}
			if err := flags.Set(name, value); err != nil {
				return nil, err
			}
		}
	}
	o.Targets, o.Works = strings.Split(names, ","), strings.Split(works, ",")
	for _, name := range o.Targets {
		t, err := parseTarget(name)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(b.targets, func(other target) bool { return other.name == t.name }) {
			return nil, fmt.Errorf("two targets are named %s: give their binaries different file names", t.name)
		}
		b.targets = append(b.targets, t)
	}
	for _, name := range o.Works {
		if !slices.Contains(workNames(), name) {
			return nil, fmt.Errorf("work %q: not one of %s", name, strings.Join(workNames(), ", "))
		}
	}
	for name, n := range map[string]int{
		"rounds": o.Rounds, "members": o.Members, "clients": o.Clients, "conns": o.Conns, "keys": o.Keys, "ops": o.Ops, "one-ops": o.OneOps,
		"watchers": o.Watchers, "watch-puts": o.WatchPuts, "large-keys": o.LargeKeys, "compact-revisions": o.CompactRevisions,
		"compact-rate": o.CompactRate, "watch-streams": o.WatchStreams, "turns": o.Turns, "splits": o.Splits, "history-percent": o.HistoryPercent,
	} {
		if n < 1 {
			return nil, fmt.Errorf("-%s %d: at least 1", name, n)
		}
	}
	if err := o.check(); err != nil {
		return nil, err
	}
	b.values = newValues(o.ValueBytes)
	return b, nil
}

func (b *bench) findBinaries() (err error) {
	for i := range b.targets {
		t := &b.targets[i]
		if t.ranges > 0 {
			t.binary, err = harness.Binary("hawser", cmp.Or(t.binary, b.Hawser))
		} else if t.binary = cmp.Or(t.binary, b.Etcd); t.binary == "" {
			t.binary, err = harness.Binary("etcd", "")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// measureAll runs the rounds. In every other round the targets come in the opposite order, so that what changes on the
// machine with time meets all of them.
func (b *bench) measureAll(ctx context.Context) error {
	if b.wants(randomName) {
		if err := b.runRandom(ctx); err != nil {
			return fmt.Errorf("%s: %w", randomName, err)
		}
	}
	if err := b.runDeliveries(ctx); err != nil {
		return err
	}
	for _, name := range []string{stoppedName, stoppedBesideName} {
		for _, t := range b.targets {
			if !b.wants(name) {
				continue
			}
			if err := b.runStopped(ctx, t, name); err != nil {
				return fmt.Errorf("%s on %s: %w", name, t.name, err)
			}
		}
	}
	for round := range b.Rounds {
		for i := range b.targets {
			t := b.targets[i]
			if round%2 == 1 {
				t = b.targets[len(b.targets)-1-i]
			}
			b.current = progress{target: t.name, round: round + 1}
			if err := b.measureTarget(ctx, t); err != nil {
				return fmt.Errorf("round %d, %s: %w", round+1, t.name, err)
			}
		}
	}
	return nil
}

func (b *bench) wants(name string) bool { return slices.Contains(b.Works, name) }

func (b *bench) measureTarget(ctx context.Context, t target) error {
	if slices.ContainsFunc(works, func(w work) bool { return b.wants(w.name) }) {
		if err := b.onFresh(ctx, t, b.runWorks); err != nil {
			return err
		}
	}
	if b.wants(objectsName) {
		if err := b.onFresh(ctx, t, b.runObjects); err != nil {
			return err
		}
	}
	if err := b.measureHistories(ctx, t); err != nil {
		return err
	}
	if b.current.round > 1 || b.Members > 1 {
		return nil
	}
	if b.wants(largeName) {
		if err := b.onFresh(ctx, t, b.runLarge); err != nil {
			return fmt.Errorf("%s: %w", largeName, err)
		}
	}
	if b.wants(compactName) {
		if err := b.onFresh(ctx, t, b.runCompact); err != nil {
			return fmt.Errorf("%s: %w", compactName, err)
		}
	}
	if b.wants(splitName) && t.ranges > 0 {
		if err := b.runSplits(ctx, t); err != nil {
			return fmt.Errorf("%s: %w", splitName, err)
		}
	}
	return nil
}

// onFresh runs fn on a server of t that starts with an empty directory, which is removed at the end.
func (b *bench) onFresh(ctx context.Context, t target, fn func(context.Context, *server) error) error {
	s, err := b.start(ctx, t)
	if err != nil {
		return err
	}
	defer s.Stop()
	return errors.Join(fn(ctx, s), s.Ended())
}

// runWorks runs the wanted works of the table works. All of them need what put stores.
func (b *bench) runWorks(ctx context.Context, s *server) error {
	for _, w := range works {
		if !b.wants(w.name) && w.name != works[0].name {
			continue
		}
		b.current.work = w.name
		r, err := w.run(ctx, b, s, s.pool)
		if err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
		if b.wants(w.name) {
			b.add(r)
		}
	}
	return nil
}

func (b *bench) writeJSON(m harness.Machine) error {
	return harness.WriteJSON(b.JSON, map[string]any{"When": time.Now().UTC(), "Machine": m, "Options": b.options, "Results": b.results})
}
