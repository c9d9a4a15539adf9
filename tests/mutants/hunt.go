package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// explorer runs a build of tests/simulation/explore. The error is for a process that did not end by itself.
type explorer func(args ...string) (exit, error)

// exit is what a process has left.
type exit struct {
	code           int
	stdout, stderr string
	cpu            time.Duration
}

// failure is a seed that fails, and the first line of its error.
type failure struct{ seed, line string }

// result is the outcome of one mutant's hunt.
type result struct {
	mutant
	cpu time.Duration
	// catch is nil unless a seed fails with the mutant and passes without it.
	catch *failure
	// faults are the seeds that fail without the mutant too, with the error that they have then.
	faults []failure
	// err says why the hunt did not take place or end.
	err error
}

// hunt runs random seeds on a mutated build until one catches the mutant or the CPU budget is spent.
// The runs of the unmutated build are not charged.
func hunt(m mutant, budget time.Duration, mutated, unmutated explorer) result {
	r := result{mutant: m}
	for r.cpu < budget {
		e, err := mutated("-cpu", (budget - r.cpu).String(), "-workers", "1", "-json")
		r.cpu += e.cpu
		if r.err = err; err != nil {
			break
		}
		var f *failure
		if f, r.err = failureOf(e); f == nil {
			break
		}
		if e, r.err = unmutated("-seed", f.seed); r.err != nil {
			break
		}
		if e.code == 0 {
			r.catch = f
			break
		}
		r.faults = append(r.faults, failure{f.seed, replayError(e)})
	}
	return r
}

var (
	runningSeed = regexp.MustCompile(`(?m)^running seed (\d+)$`)
	deathLine   = regexp.MustCompile(`(?m)^(panic|fatal error): .*`)
)

// failureOf returns the failure that a search has reported or died of, or nil if it found none.
func failureOf(e exit) (*failure, error) {
	var report struct {
		Failure *struct {
			Seed  json.Number
			Error string
		}
	}
	if json.Unmarshal([]byte(e.stdout), &report) == nil {
		if f := report.Failure; f != nil {
			return &failure{f.Seed.String(), firstLine(f.Error)}, nil
		}
		if e.code == 0 {
			return nil, nil
		}
	}
	seeds := runningSeed.FindAllStringSubmatchIndex(e.stderr, -1)
	if e.code == 0 || len(seeds) == 0 {
		return nil, fmt.Errorf("explore ended with code %d and no result: %s", e.code, firstLine(e.stderr))
	}
	last := seeds[len(seeds)-1]
	seed, after := e.stderr[last[2]:last[3]], e.stderr[last[1]:]
	if line := deathLine.FindString(after); line != "" {
		after = line
	}
	return &failure{seed, firstLine(after)}, nil
}

// replayError returns the first line of a failed replay's error, which follows its features and statistics.
func replayError(e exit) string {
	if lines := strings.SplitN(e.stdout, "\n", 3); len(lines) == 3 {
		return firstLine(lines[2])
	}
	return cmp.Or(deathLine.FindString(e.stderr), firstLine(e.stderr))
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(text), "\n")
	return line
}
