// Command scaleout measures the saturated rate of clusters of several sizes on one machine. It makes
// the members the bottleneck, by capping each one's link or disk. docs/internals/measuring.md describes the method.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

type options struct {
	hawser, slowdisk, etcd, dir string
	keep                        bool

	linkBits, diskBytes        int
	keys, valueBytes, clients  int
	duration, window, interval time.Duration
	compactEvery, settle       time.Duration
}

// scenario is one run. Its text is work/members, or work/etcd for three members of etcd.
type scenario struct {
	Work    string
	Members int
	Etcd    bool
}

func (s scenario) String() string {
	if s.Etcd {
		return s.Work + "/etcd"
	}
	return fmt.Sprintf("%s/%d", s.Work, s.Members)
}

const allScenarios = "puts/etcd,3,6,9,12 guarded/etcd,3,6,9,12 gets/etcd,3,6,9,12 txns/etcd,3,6,9,12 grow/9 disk/3,9 skewed/9 moving/9 prepared/9"

func parseScenarios(text string) (all []scenario, _ error) {
	for word := range strings.FieldsSeq(text) {
		name, sizes, _ := strings.Cut(word, "/")
		work, ok := works[name]
		if !ok {
			return nil, fmt.Errorf("-run: no work is named %q", name)
		}
		for size := range strings.SplitSeq(sizes, ",") {
			members, err := strconv.Atoi(size)
			switch {
			case size == "etcd" && !work.grows && !work.capsDisk:
				all = append(all, scenario{Work: name, Members: replicas, Etcd: true})
			case err == nil && members >= replicas && members <= maxMembers:
				all = append(all, scenario{Work: name, Members: members})
			default:
				return nil, fmt.Errorf("-run: %s needs from %d to %d members, not %q", name, replicas, maxMembers, size)
			}
		}
	}
	return all, nil
}

func main() { harness.Main("scaleout", run) }

func run(ctx context.Context, args []string) error {
	var o options
	flags := flag.NewFlagSet("scaleout", flag.ContinueOnError)
	list := flags.String("run", allScenarios, "the runs; empty only prints and plots earlier results")
	parallel := flags.Int("parallel", 1, "clusters at a time; a run counts only if CPU is left over")
	file := flags.String("results", filepath.Join("bin", "bench", "scaleout.json"), "file of results, in which each run replaces its own")
	plot := flags.String("plot", filepath.Join("bin", "bench", "scaleout.svg"), "file for the plot of rate against members")
	flags.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flags.StringVar(&o.slowdisk, "slowdisk", filepath.Join("bin", "benchmarks", "slowdisk"), "binary of the server with a capped disk")
	flags.StringVar(&o.etcd, "etcd", "", "binary of etcd; empty builds the pinned one")
	flags.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data")
	flags.BoolVar(&o.keep, "keep", false, "keep the data and the logs")
	flags.IntVar(&o.linkBits, "link-bits", 8_000_000, "bits per second that a member may send")
	flags.IntVar(&o.diskBytes, "disk-bytes", 2_000_000, "disk: bytes per second that a member may write")
	flags.IntVar(&o.keys, "keys", 1000, "number of keys")
	flags.IntVar(&o.valueBytes, "value", 16<<10, "bytes of a value, which is incompressible")
	flags.IntVar(&o.clients, "clients", 4, "clients for each member, with one request in flight each")
	flags.DurationVar(&o.duration, "duration", 3*time.Minute, "length of a run; grow and moving take half as long again")
	flags.DurationVar(&o.window, "window", 30*time.Second, "the end of a run that is measured; etcd runs for two of these")
	flags.DurationVar(&o.interval, "interval", 10*time.Second, "time between samples")
	flags.DurationVar(&o.settle, "settle", 5*time.Second, "pause between writing the keys and capping the links")
	flags.DurationVar(&o.compactEvery, "compact", 0, "time between compactions; 0 keeps all history")
	if err := flags.Parse(args); err != nil {
		return err
	}
	scenarios, err := parseScenarios(*list)
	switch {
	case err != nil:
		return err
	case flags.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case min(*parallel, o.linkBits, o.diskBytes, o.valueBytes, o.clients) < 1:
		return errors.New("sizes and rates must be above zero")
	case o.keys < o.clients*maxMembers:
		return fmt.Errorf("-keys must be at least %d", o.clients*maxMembers)
	case o.interval <= 0 || o.window < o.interval || o.duration < o.window:
		return errors.New("-interval must be above zero, -window at least that, and -duration at least -window")
	}
	results, err := readResults(*file)
	if err != nil {
		return err
	}
	setup := fmt.Sprintf("links of %d bit/s, disks of %d B/s, %d keys of %d B, %d clients a member, compaction every %s",
		o.linkBits, o.diskBytes, o.keys, o.valueBytes, o.clients, o.compactEvery)
	if len(results) > 0 && results[0].Setup != setup {
		return fmt.Errorf("%s has results for %s; choose another file with -results", *file, results[0].Setup)
	}
	var mu sync.Mutex
	err = harness.Each(ctx, *parallel, len(scenarios), func(ctx context.Context, _, i int) error {
		r, err := o.measure(ctx, scenarios[i])
		if err != nil {
			return fmt.Errorf("%s: %w", scenarios[i], err)
		}
		r.Setup = setup
		mu.Lock()
		defer mu.Unlock()
		results = slices.DeleteFunc(results, func(old result) bool { return old.scenario == r.scenario })
		results = append(results, r)
		return harness.WriteJSON(*file, results)
	})
	if err != nil {
		return err
	}
	fmt.Print(table(results))
	if err := os.MkdirAll(filepath.Dir(*plot), 0o755); err != nil {
		return err
	}
	return os.WriteFile(*plot, []byte(chart(results, o.conditions())), 0o644)
}

func readResults(file string) (results []result, _ error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &results)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return results, nil
}
