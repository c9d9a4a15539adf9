package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// unitTest names the test that must catch a mutant in code which the simulation does not reach.
type unitTest struct{ pkg, name string }

// judgeByTest runs a mutant's test with and without its overlay.
func (w workshop) judgeByTest(ctx context.Context, m mutant, overlay string) result {
	run := func(overlay string) ([]byte, error) {
		cmd := exec.CommandContext(ctx, "go", "test", "-vet=off", "-overlay="+overlay, "-run", "^"+m.test.name+"$", m.test.pkg)
		cmd.Dir = w.root
		return cmd.CombinedOutput()
	}
	if out, err := run(""); err != nil {
		return result{mutant: m, err: fmt.Errorf("go test without the mutant: %w\n%s", err, out)}
	}
	switch out, err := run(overlay); {
	case err == nil:
		return result{mutant: m}
	case strings.Contains(string(out), "--- FAIL: "+m.test.name):
		return result{mutant: m, catch: &failure{line: m.test.name}}
	default:
		return result{mutant: m, err: fmt.Errorf("go test: %w\n%s", err, out)}
	}
}
