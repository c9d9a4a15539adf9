package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/bench/harness"
)

// choose returns the sections of a list of IDs, in which "all" stands for those of `make bench`.
func choose(list string) (chosen []*section, _ error) {
	for id := range strings.SplitSeq(list, ",") {
		before := len(chosen)
		for i, s := range sections {
			if s.id == id || id == "all" && !s.optional {
				chosen = append(chosen, &sections[i])
			}
		}
		if len(chosen) == before {
			return nil, fmt.Errorf("no section %q; there are all, %s", id, sectionIDs())
		}
	}
	return chosen, nil
}

func sectionIDs() string {
	var ids []string
	for _, s := range sections {
		ids = append(ids, s.id)
	}
	return strings.Join(ids, ", ")
}

// runSections measures the sections in turn, and saves after each. A failed one does not stop the others.
func (o *options) runSections(ctx context.Context, chosen []*section) error {
	machine, err := harness.DescribeMachine(o.dir)
	if err != nil {
		return err
	}
	scratch, err := os.MkdirTemp(o.dir, "report-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	// All sections measure a copy, which a build cannot replace meanwhile.
	binary, err := os.ReadFile(o.hawser)
	if err != nil {
		return fmt.Errorf("hawser is not built (make build): %w", err)
	}
	if o.hawser, err = filepath.Abs(filepath.Join(scratch, "hawser")); err != nil {
		return err
	}
	if err := os.WriteFile(o.hawser, binary, 0o700); err != nil {
		return err
	}
	build, err := versionOf(o.hawser)
	if err != nil {
		return err
	}
	var failed []string
	for _, s := range chosen {
		begin := time.Now()
		r := record{ID: s.id, Version: build, Date: begin.UTC().Format(time.DateOnly), Machine: &machine}
		fmt.Printf("\n== %s, at %s\n", s.id, begin.Format(time.TimeOnly))
		err := o.measure(ctx, s, filepath.Join(scratch, s.id), &r)
		if ctx.Err() != nil {
			return fmt.Errorf("interrupted in %s; earlier sections are saved", s.id)
		}
		r.Failed, r.Seconds = err != nil, time.Since(begin).Round(time.Second).Seconds()
		if err = errors.Join(err, o.save(&r)); err != nil {
			failed = append(failed, s.id)
			fmt.Printf("== %s FAILED after %.0f s: %v\n", s.id, r.Seconds, err)
		} else {
			fmt.Printf("== %s took %.0f s\n", s.id, r.Seconds)
		}
	}
	fmt.Println("\nThe page is", filepath.Join(o.out, pageFile))
	if len(failed) > 0 {
		return fmt.Errorf("some sections failed; repeat them with %s -run %s", filepath.Join(o.programs, "report"), strings.Join(failed, ","))
	}
	return nil
}

// repeatedRuns is how often the program of a repeated section runs.
const repeatedRuns = 3

// measure runs a section's rounds with their data in dir, and takes the figures from their output.
// A failed run ends the section.
func (o *options) measure(ctx context.Context, s *section, dir string, into *record) error {
	args := s.args
	if o.quick {
		args += " " + s.quick
	}
	words := strings.Fields(args + " " + o.args)
	into.Command = s.command(strings.Join(words, " "))
	out, err := o.runProgram(ctx, s, words, dir)
	for run := 2; s.repeated && !o.quick && err == nil && run <= repeatedRuns; run++ {
		var next output
		next, err = o.runProgram(ctx, s, words, dir)
		out.addRound(run, next)
		into.Runs = run
	}
	if err != nil && len(out.Results) == 0 {
		return err
	}
	return errors.Join(err, s.extract(out, into))
}

// runProgram runs a section's program once. After an error, the output has what was measured until then.
func (o *options) runProgram(ctx context.Context, s *section, words []string, dir string) (out output, _ error) {
	raw := filepath.Join(o.raw, s.id+".json")
	if earlier, err := os.Stat(raw); err == nil {
		if err := os.Rename(raw, filepath.Join(o.raw, s.id+earlier.ModTime().UTC().Format("-20060102-150405.000")+".json")); err != nil {
			return out, err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, s.limit, fmt.Errorf("not done within %s", s.limit))
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(o.programs, path.Base(s.pkg())), append(words, "-hawser", o.hawser, "-dir", dir, "-json", raw)...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	// After SIGTERM, the program stops its servers and writes what it has.
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(syscall.SIGTERM) }, time.Minute
	runErr := cmd.Run()
	// Freeing the blocks of deleted files must not stall the next run.
	removeErr := os.RemoveAll(dir)
	syscall.Sync()
	err := readJSON(raw, &out)
	return out, errors.Join(runErr, context.Cause(ctx), removeErr, err)
}

func (s *section) pkg() string { return path.Join("tests/bench", s.program) }

func (s *section) command(args string) string { return "go run ./" + s.pkg() + " " + args }

// versionOf asks a binary for its release and commit.
func versionOf(hawser string) (string, error) {
	var info config.Build
	text, err := exec.Command(hawser, "version", "-o", "json").Output()
	if err == nil {
		err = json.Unmarshal(text, &info)
	}
	if err != nil {
		return "", fmt.Errorf("version of %s: %w", hawser, err)
	}
	return strings.TrimSuffix(info.Version+"+"+info.Commit, "+"), nil
}
