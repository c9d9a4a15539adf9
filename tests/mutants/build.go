package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// workshop builds explorers from the module at root, in the temporary directory dir.
type workshop struct{ root, dir string }

// build builds the explorer into a directory of that name. overlay may be empty.
func (w workshop) build(ctx context.Context, name, overlay string) (explorer, error) {
	binary := filepath.Join(w.dir, name, "explore")
	cmd := exec.CommandContext(ctx, "go", "build", "-overlay="+overlay, "-ldflags=-s -w", "-o", binary, "./tests/simulation/explore")
	cmd.Dir, cmd.Env = w.root, append(os.Environ(), "GOGC=400") // the compiler collects less garbage
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("go build: %w\n%s", err, out)
	}
	return func(args ...string) (exit, error) { return execute(ctx, binary, args) }, nil
}

// judge builds a mutant and hunts it.
func (w workshop) judge(ctx context.Context, m mutant, budget time.Duration, unmutated explorer) result {
	dir := filepath.Join(w.dir, m.name)
	defer os.RemoveAll(dir)
	overlay, err := m.writeOverlay(w.root, dir)
	if err != nil {
		return result{mutant: m, err: err}
	}
	if m.test != nil {
		return w.judgeByTest(ctx, m, overlay)
	}
	mutated, err := w.build(ctx, m.name, overlay)
	if err != nil {
		return result{mutant: m, err: err}
	}
	return hunt(m, budget, mutated, unmutated)
}

// execute runs a program to its end. Death by a signal is an error, because no seed is to blame for it.
func execute(ctx context.Context, binary string, args []string) (exit, error) {
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	state := cmd.ProcessState
	if state == nil || !state.Exited() {
		return exit{}, fmt.Errorf("explore %s: %w", strings.Join(args, " "), err)
	}
	return exit{state.ExitCode(), stdout.String(), stderr.String(), state.UserTime() + state.SystemTime()}, nil
}
