package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/bench/report"
)

const (
	// budget is the time of `make bench` after its builds, which leaves them ten minutes of two hours.
	budget = 110 * minute
	// maxStolen is the part of the CPU that the host may take during a section.
	maxStolen = 0.05
	// A published section begins after a second in which minIdle of the CPU was idle, or fails after quietPatience.
	minIdle, quietPatience = 0.9, minute
)

// session is a run of several sections with one binary.
type session struct {
	*options
	// origin has the build and the machine.
	origin       harness.Record
	binaryDigest [sha256.Size]byte
	// deadline is the time by which a repeated section and all later ones must end.
	deadline time.Time
	// stolenDuring runs a function, and returns the part of the CPU that the host took meanwhile.
	stolenDuring func(func() error) (float64, error)
}

// measureAll measures a copy of the binary, which a build cannot replace meanwhile.
func (o *options) measureAll(ctx context.Context, chosen []section) error {
	if _, err := harness.Binary(harness.Etcd, ""); err != nil {
		return err
	}
	binary, err := os.ReadFile(o.hawser)
	if err != nil {
		return fmt.Errorf("hawser is not built (make build): %w", err)
	}
	if o.dir, err = os.MkdirTemp(o.dir, "run-"); err != nil {
		return err
	}
	defer os.RemoveAll(o.dir)
	o.hawser = filepath.Join(o.dir, "hawser")
	if err := os.WriteFile(o.hawser, binary, 0o700); err != nil {
		return err
	}
	s := &session{options: o, binaryDigest: sha256.Sum256(binary), deadline: time.Now().Add(budget), stolenDuring: stolenDuring}
	if s.origin.Build, err = buildOf(o.hawser); err != nil {
		return err
	}
	if s.origin.Machine, err = harness.DescribeMachine(o.dir); err != nil {
		return err
	}
	return s.measure(ctx, chosen)
}

// buildOf asks a binary for its release and commit.
func buildOf(hawser string) (string, error) {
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

func stolenDuring(work func() error) (float64, error) {
	before, errBefore := harness.ReadTicks()
	err := work()
	after, errAfter := harness.ReadTicks()
	_, stolen := after.Since(before)
	return stolen, errors.Join(err, errBefore, errAfter)
}

// measure runs the sections that this binary has not finished, and publishes after each. One that fails keeps
// its earlier figures, and does not stop the others.
func (s *session) measure(ctx context.Context, chosen []section) error {
	saved, err := report.Load(s.out)
	if err != nil {
		return err
	}
	due := slices.DeleteFunc(slices.Clone(chosen), func(c section) bool {
		return !s.again && slices.ContainsFunc(saved, func(r harness.Record) bool { return r.Digest == s.digest(c) })
	})
	fmt.Printf("Build %s has %d of %d sections to run.\n", s.origin.Build, len(due), len(chosen))
	began := time.Now()
	var summary strings.Builder
	var failed []string
	for i, c := range due {
		start, outcome := time.Now(), "saved"
		fmt.Printf("\n== %s, at %s\n", c.name, start.Format(time.TimeOnly))
		record, err := s.undisturbed(ctx, c, planned(due[i:]))
		if err == nil {
			err = report.Publish(s.out, record)
		}
		if ctx.Err() != nil {
			return fmt.Errorf("interrupted in %s; the same command continues there", c.name)
		}
		if err != nil {
			fmt.Println(err)
			failed = append(failed, c.name)
			outcome = "FAILED"
		}
		line := fmt.Sprintf("%-18s %-6s after %7v; its full size is planned for %v\n", c.name, outcome, time.Since(start).Round(second), c.planned().Round(second))
		fmt.Print("== ", line)
		summary.WriteString(line)
	}
	fmt.Printf("\n%sThe run took %v. Its page is %s.\n", &summary, time.Since(began).Round(second), filepath.Join(s.out, report.Page))
	if len(failed) > 0 {
		return fmt.Errorf("these sections keep their earlier figures, and the same command repeats them: %s", strings.Join(failed, ", "))
	}
	return nil
}

func (s *session) sizes(c section) harness.Sizes {
	sizes := c.full
	if s.quick {
		sizes = c.quick
	}
	sizes.Rounds = cmp.Or(s.rounds, sizes.Rounds)
	return sizes
}

func (s *session) digest(c section) string {
	sum := sha256.Sum256(fmt.Append(nil, s.binaryDigest, c.name, s.sizes(c)))
	return fmt.Sprintf("%x", sum[:8])
}

// undisturbed runs a section, and refuses its figures if the host took too much of the CPU. It then repeats the section
// once, if the budget has room for that and for all later ones, which together take remaining.
func (s *session) undisturbed(ctx context.Context, c section, remaining time.Duration) (harness.Record, error) {
	record, err := s.record(ctx, c)
	disturbed := func() bool { return err == nil && record.Stolen > maxStolen && !s.quick }
	if disturbed() && time.Until(s.deadline) >= remaining {
		harness.Say("The host took %.1f%% of the CPU, so the section runs again.", 100*record.Stolen)
		record, err = s.record(ctx, c)
	}
	if disturbed() {
		err = fmt.Errorf("the host took %.1f%% of the CPU", 100*record.Stolen)
	}
	return record, err
}

// awaitQuiet returns once no other work uses the machine.
func awaitQuiet(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quietPatience)
	defer cancel()
	return harness.Retry(ctx, 0, func() error {
		before, errBefore := harness.ReadTicks()
		if err := harness.Pause(ctx, second); err != nil {
			return fmt.Errorf("the machine has stayed busy: %w", err)
		}
		after, errAfter := harness.ReadTicks()
		if idle, _ := after.Since(before); idle < minIdle {
			return errors.Join(errBefore, errAfter, fmt.Errorf("the machine is busy: only %.0f%% of its CPU is idle", 100*idle))
		}
		return nil
	})
}

// record runs a section once. One that will be published must begin on a quiet machine.
func (s *session) record(ctx context.Context, c section) (harness.Record, error) {
	if filepath.Clean(s.out) == repository {
		if err := awaitQuiet(ctx); err != nil {
			return harness.Record{}, err
		}
	}
	began := time.Now()
	run := &harness.Run{Sizes: s.sizes(c), Hawser: s.hawser, Profiles: s.profiles}
	stolen, err := s.stolenDuring(func() error { return c.runIn(ctx, s.dir, run) })
	r := s.origin
	r.Section = c.name
	r.Digest = s.digest(c)
	r.Date = began.UTC().Format(time.DateOnly)
	r.Command = cmp.Or(c.ownCommand, "make bench")
	if s.quick {
		r.Command = "make bench-quick"
	}
	r.Seconds = time.Since(began).Round(second).Seconds()
	r.Stolen = math.Round(stolen*1e4) / 1e4
	r.Rounds = run.Rounds
	r.LoadSeconds = run.Time.Seconds()
	r.Figures, r.Notes = run.Summary(cmp.Or(c.base, harness.Etcd))
	return r, err
}

// runIn runs a section with its data in a new directory below dir, and ends it if it hangs.
func (s section) runIn(ctx context.Context, dir string, run *harness.Run) (err error) {
	if run.Dir, err = os.MkdirTemp(dir, s.name+"-"); err != nil {
		return err
	}
	// This is not a deadline, because every request would carry that, and servers keep a timer for each that does.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	limit := 2*s.plan(run.Sizes) + 3*minute
	defer time.AfterFunc(limit, func() { cancel(fmt.Errorf("not done within %v", limit)) }).Stop()
	// Writing back or freeing the blocks of earlier files must not stall this run.
	syscall.Sync()
	err = s.run(ctx, run)
	return errors.Join(err, context.Cause(ctx), os.RemoveAll(run.Dir))
}
