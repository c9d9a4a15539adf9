package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// unitTest names the test that must catch a mutant in code which the simulation does not reach.
type unitTest struct{ pkg, name string }

// judgeByTest runs a mutant's test with and without the mutant.
func (w workshop) judgeByTest(ctx context.Context, m mutant, overlay string) result {
	run := func(overlay, selected string) ([]byte, error) {
		cmd := exec.CommandContext(ctx, "go", "test", "-vet=off", "-count=1", "-overlay="+overlay, "-run", "^"+m.test.name+"$", m.test.pkg)
		cmd.Dir, cmd.Env = w.root, selecting(selected)
		return cmd.CombinedOutput()
	}
	if out, err := run(w.overlay, ""); err != nil {
		return result{mutant: m, err: fmt.Errorf("go test without the mutant: %w\n%s", err, out)}
	}
	switch out, err := run(overlay, m.name); {
	case err == nil:
		return result{mutant: m}
	case strings.Contains(string(out), "--- FAIL: "+m.test.name):
		return result{mutant: m, catch: &failure{line: m.test.name}}
	default:
		return result{mutant: m, err: fmt.Errorf("go test: %w\n%s", err, out)}
	}
}
