// Command bench measures Hawser beside etcd, saves the results, and generates every published figure from them.
// `make bench` runs it in the root of the repository, and docs/internals/measuring.md has the methods.
// Its servers listen on loopback or in network namespaces of their own, and end with it. It needs Linux.
package main

import (
	"cmp"
	"context"
	"debug/buildinfo"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/bench/isolation"
	"github.com/hawser-kv/hawser/tests/bench/report"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// repository is the directory whose pages are published.
const repository = "."

type options struct {
	hawser, dir, out, profiles string
	quick, again               bool
	// rounds replaces those of each section, unless it is 0.
	rounds int
}

func main() { harness.Main("bench", run) }

func run(ctx context.Context, args []string) error {
	if len(args) == 2 && args[0] == isolation.QuietCommand {
		return isolation.RunQuiet(ctx, args[1])
	}
	var o options
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	names := flags.String("run", "all", "the sections, separated by commas; all leaves out those with a command of their own")
	list := flags.Bool("list", false, "only list the sections, with their planned times")
	generate := flags.Bool("generate", false, "only generate the pages from the saved results")
	previous := flags.String("previous", "", "compare with this `binary` of Hawser at small sizes, and publish nothing")
	flags.BoolVar(&o.again, "again", false, "also run the sections that this binary has finished")
	flags.BoolVar(&o.quick, "quick", false, "use tiny sizes, whose figures mean nothing; needs -out")
	flags.IntVar(&o.rounds, "rounds", 0, "rounds of each section (default: its own number)")
	flags.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "binary of Hawser")
	flags.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data, on a disk; what is made there is removed")
	flags.StringVar(&o.out, "out", repository, "directory for README.md and docs")
	flags.StringVar(&o.profiles, "profiles", "", "directory for CPU profiles of Hawser's members and proxies; needs -out or -previous")
	if err := flags.Parse(args); err != nil {
		return err
	}
	switch {
	case flags.NArg() > 0 || o.rounds < 0:
		return errors.New("give only flags, and no negative number; see -h")
	case *list:
		listSections()
		return nil
	case *generate:
		return report.Publish(o.out)
	}
	from := sections
	if *previous != "" {
		from = headlineSections()
	}
	chosen, err := choose(from, *names)
	if err != nil {
		return err
	}
	if *previous == "" && filepath.Clean(o.out) == repository {
		if err := o.checkPublishable(); err != nil {
			return err
		}
	}
	if err := o.prepare(chosen); err != nil {
		return err
	}
	// The load shares the machine with the servers, so it collects garbage seldom.
	debug.SetGCPercent(400)
	if *previous != "" {
		return o.compareWith(ctx, *previous, chosen)
	}
	return o.measureAll(ctx, chosen)
}

func listSections() {
	for _, s := range sections {
		fmt.Printf("%-18s %7v  %s\n", s.name, s.planned().Round(second), cmp.Or(s.ownCommand, "make bench"))
	}
	all, _ := choose(sections, "all") // It has some.
	fmt.Printf("%-18s %7v\n", "all", planned(all).Round(second))
}

// checkPublishable refuses a run whose figures would not be what the pages say.
func (o *options) checkPublishable() error {
	if o.quick || o.rounds > 0 || o.profiles != "" {
		return errors.New("-quick, -rounds and -profiles change the figures, so give -out another directory")
	}
	info, err := buildinfo.ReadFile(o.hawser)
	if err != nil {
		return fmt.Errorf("run make bench, which builds Hawser: %w", err)
	}
	if !slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool { return s.Key == "-pgo" }) {
		return fmt.Errorf("%s is not built as in the packages: run make bench, or give -out another directory", o.hawser)
	}
	return nil
}

// prepare makes the directories, and finds now what would fail a section an hour later.
func (o *options) prepare(chosen []section) (err error) {
	if o.dir, err = filepath.Abs(o.dir); err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(o.dir, 0o700), os.MkdirAll(cmp.Or(o.profiles, o.dir), 0o700)); err != nil {
		return err
	}
	if !slices.ContainsFunc(chosen, func(s section) bool { return s.isolated }) {
		return nil
	}
	network, err := processes.NewNetwork(1)
	if err != nil {
		return err
	}
	network.Close()
	_, err = exec.LookPath("ss")
	return err
}
