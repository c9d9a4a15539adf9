// Command report runs the sections of the benchmark, records their figures in
// docs/benchmarks/results.json, and generates docs/reference/benchmarks.md, its charts and the README's
// headline figures from that file. `make bench` builds the programs that it runs.
//
//	go run ./tests/bench/report                                       only generate
//	go run ./tests/bench/report -run all                              measure first
//	go run ./tests/bench/report -run history,soak                     measure these sections
//	go run ./tests/bench/report -set one-node -from bin/bench.json    record a program's output
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// Paths are relative to the docs directory.
const (
	pageFile    = "reference/benchmarks.md"
	resultsFile = "benchmarks/results.json"
	targetsFile = "internals/targets.md"
	readmeFile  = "../README.md"
)

type options struct {
	// Files are read from docs and written to out. raw is the directory for the programs' output.
	docs, out, raw              string
	hawser, programs, dir, args string
	quick                       bool
}

func main() { harness.Main("report", run) }

func run(ctx context.Context, args []string) error {
	var o options
	flags := flag.NewFlagSet("report", flag.ContinueOnError)
	flags.StringVar(&o.docs, "docs", "docs", "directory that holds "+pageFile)
	list := flags.String("run", "", "sections to measure, separated by commas: all (those of make bench), "+sectionIDs())
	flags.StringVar(&o.args, "args", "", "more flags for the programs of these sections, separated by spaces")
	flags.BoolVar(&o.quick, "quick", false, "check the sections with tiny sizes, and write to bin/bench-quick instead")
	flags.StringVar(&o.hawser, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flags.StringVar(&o.programs, "programs", filepath.Join("bin", "benchmarks"), "directory with the programs of tests/bench (make bench-programs)")
	flags.StringVar(&o.dir, "dir", filepath.Join("bin", "bench"), "directory for the data, on a disk; what is made there is removed")
	id := flags.String("set", "", "ID of the section to replace")
	from := flags.String("from", "", "JSON output of its program to replace it with")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 || (*id == "") != (*from == "") || *id != "" && *list != "" {
		return errors.New("give -run, or both -set and -from, or none of them")
	}
	var chosen []*section
	if *list != "" {
		var err error
		if chosen, err = choose(*list); err != nil {
			return err
		}
	}
	o.out, o.raw = o.docs, filepath.Join("bin", "bench-results")
	if o.quick {
		o.raw = filepath.Join("bin", "bench-quick")
		o.out = filepath.Join(o.raw, "docs")
	}
	// A page that cannot be generated should fail the run now, and not after a section.
	if err := o.save(nil); err != nil {
		return err
	}
	o.docs = o.out
	switch {
	case *id != "":
		return o.recordFile(*id, *from)
	case chosen != nil:
		return o.runSections(ctx, chosen)
	}
	return nil
}

// recordFile records the output of a program that has measured o.hawser.
func (o *options) recordFile(id, name string) error {
	s := sectionNamed(id)
	if s == nil {
		return fmt.Errorf("no section %q; there are %s", id, sectionIDs())
	}
	var out output
	if err := readJSON(name, &out); err != nil {
		return err
	}
	build, _ := versionOf(o.hawser) // the run may be from another machine
	r := record{
		ID: id, Version: cmp.Or(build, "unknown"), Date: time.Now().UTC().Format(time.DateOnly), Machine: out.Machine,
		Caveats: []string{"These figures are from a separate run, whose flags may differ."},
	}
	if err := s.extract(out, &r); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return o.save(&r)
}

// save adds a record, if not nil, and writes every generated file.
func (o *options) save(r *record) error {
	var all results
	if err := readJSON(filepath.Join(o.docs, resultsFile), &all); err != nil {
		return err
	}
	if r != nil {
		all = all.with(*r)
	}
	// The rename keeps earlier results if the disk is full.
	name := filepath.Join(o.out, resultsFile)
	if err := harness.WriteJSON(name+".tmp", all); err != nil {
		return err
	}
	if err := os.Rename(name+".tmp", name); err != nil {
		return err
	}
	files, err := generate(o.docs, all)
	for name, text := range files {
		name = filepath.Join(o.out, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644))
	}
	return err
}

func readJSON(name string, into any) error {
	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}
