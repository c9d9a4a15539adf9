package runbook

import (
	"context"
	"fmt"
	"regexp"
	"testing"
	"time"
)

// Shell stands in for an operator's shell: later scripts see the variables and functions of earlier ones.
type Shell struct {
	T *testing.T
	// Exec runs a script with `bash -e -o pipefail`, always in the same directory, and returns all its output.
	Exec func(ctx context.Context, script string) ([]byte, error)
	// Limit bounds one script, and the repetitions of one. These begin every Pause.
	Limit, Pause time.Duration
}

// try runs a script, whose output must match a pattern.
func (s Shell) try(script, pattern string) (match []string, err error) {
	ctx, cancel := context.WithTimeout(s.T.Context(), s.Limit)
	defer cancel()
	out, err := s.Exec(ctx, "set -a; [ ! -e shell-state ] || . ./shell-state\n"+script+"\n{ export -p; declare -f; } > shell-state")
	if match = regexp.MustCompile("(?s)" + pattern).FindStringSubmatch(string(out)); err != nil || match == nil {
		return nil, fmt.Errorf("%s\nended with %v; want success and %q in:\n%s", script, err, pattern, out)
	}
	return match, nil
}

// Run runs a script that must succeed at once, with output that matches a pattern. It returns the pattern's last group.
func (s Shell) Run(script, pattern string) string {
	s.T.Helper()
	match, err := s.try(script, pattern)
	if err != nil {
		s.T.Fatal(err)
	}
	return match[len(match)-1]
}

// Await is Run for a script that is repeated until it succeeds.
func (s Shell) Await(script, pattern string) string {
	s.T.Helper()
	poll, end := time.Tick(s.Pause), time.Now().Add(s.Limit)
	for {
		match, err := s.try(script, pattern)
		if err == nil {
			return match[len(match)-1]
		}
		if (<-poll).After(end) {
			s.T.Fatal(err)
		}
	}
}
