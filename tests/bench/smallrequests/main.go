// Command smallrequests measures the saturated rate of small requests when CPU is the limit. It gives
// each member a small share of a core, and runs all clusters at the same time, because the machine's
// speed drifts. docs/internals/measuring.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

type options struct {
	// binaries has the servers by the names that layouts use.
	binaries      map[string]string
	dir, profiles string
	keep          bool

	share                      float64
	keys                       int
	duration, window, interval time.Duration
}

func main() { harness.Main("smallrequests", run) }

func run(ctx context.Context, args []string) error {
	o := options{binaries: map[string]string{"hawser": filepath.Join("bin", "hawser")}}
	clients := []int{64, 256}
	flags := flag.NewFlagSet("smallrequests", flag.ContinueOnError)
	workList := flags.String("works", "puts,updates,txns,gets", "the loads, which run in turn")
	layoutList := flags.String("clusters", "etcd-3,hawser-3,hawser-9", "clusters that run at the same time, as BINARY-MEMBERS; the first is the base of the ratios. "+layoutOptions)
	file := flags.String("results", filepath.Join("bin", "bench", "smallrequests.json"), "file for the results")
	flags.Func("clients", "clients for each member, with one request in flight each (default 64,256)", harness.Numbers(&clients))
	flags.Func("binary", "NAME=PATH of a server, which may be repeated; hawser is bin/hawser, and etcd is built", o.addBinary)
	flags.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data")
	flags.StringVar(&o.profiles, "profiles", "", "directory for a CPU profile of each member's last window")
	flags.BoolVar(&o.keep, "keep", false, "keep the data and the logs")
	flags.Float64Var(&o.share, "share", 0.09, "the part of a core that each member may use")
	flags.IntVar(&o.keys, "keys", 20000, "number of keys")
	flags.DurationVar(&o.duration, "duration", 3*time.Minute, "length of a run")
	flags.DurationVar(&o.window, "window", 30*time.Second, "the end of a run that is measured")
	flags.DurationVar(&o.interval, "interval", 10*time.Second, "time between samples")
	if err := flags.Parse(args); err != nil {
		return err
	}
	layouts, err := parseLayouts(*layoutList)
	if err != nil {
		return err
	}
	chosen, err := parseWorks(*workList)
	switch {
	case err != nil:
		return err
	case flags.NArg() > 0:
		return fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case o.share <= 0 || o.share > 1:
		return errors.New("-share must be above 0 and at most 1")
	case o.keys < 2:
		return errors.New("-keys must be at least 2")
	case o.interval <= 0 || o.window < o.interval || o.duration < o.window:
		return errors.New("-interval must be above zero, -window at least that, and -duration at least -window")
	}
	// The rationer needs a processor at once, however busy the clients are.
	runtime.GOMAXPROCS(runtime.NumCPU() + 1)
	debug.SetGCPercent(400)
	var all []result
	for _, w := range chosen {
		for _, n := range clients {
			results, err := o.compare(ctx, layouts, w, n)
			if err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
			printResults(os.Stdout, results)
			all = append(all, results...)
			if err := harness.WriteJSON(*file, all); err != nil {
				return err
			}
		}
	}
	return nil
}

func (o *options) addBinary(text string) error {
	name, path, ok := strings.Cut(text, "=")
	if !ok || name == "" || path == "" {
		return fmt.Errorf("%q is not NAME=PATH", text)
	}
	o.binaries[name] = path
	return nil
}

// binary returns the absolute path of a named server.
func (o *options) binary(name string) (string, error) {
	if path, ok := o.binaries[name]; ok {
		return harness.Binary("hawser", path)
	}
	if name == etcd {
		return harness.Binary(etcd, "")
	}
	return "", fmt.Errorf("no binary is named %q; use -binary", name)
}
