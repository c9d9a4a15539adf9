package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// workshop builds explorers from the module at root, in the temporary directory dir.
type workshop struct {
	root, dir string
	// overlay and binary are those of the schema, and shared names the mutants in it.
	overlay, binary string
	shared          map[string]bool
	// worlds are the flags that select the worlds of every hunt.
	worlds []string
}

// newWorkshop builds the schema of some mutants.
func newWorkshop(ctx context.Context, root, dir string, mutants []mutant) (w workshop, err error) {
	w = workshop{root: root, dir: dir, shared: map[string]bool{}}
	s := newSchema(root)
	for _, m := range mutants {
		if w.shared[m.name], err = s.add(m); err != nil {
			return w, err
		}
	}
	if w.overlay, err = writeOverlay(s.files(), root, dir); err == nil {
		w.binary, err = w.build(ctx, "", w.overlay)
	}
	return w, err
}

// build builds the explorer into a directory of that name, and returns its path.
func (w workshop) build(ctx context.Context, name, overlay string) (string, error) {
	binary := filepath.Join(w.dir, name, "explore")
	cmd := exec.CommandContext(ctx, "go", "build", "-overlay="+overlay, "-ldflags=-s -w", "-o", binary, "./tests/simulation/explore")
	cmd.Dir, cmd.Env = w.root, append(os.Environ(), "GOGC=400") // the compiler collects less garbage
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return binary, nil
}

// judge hunts a mutant, after a build of its own if the schema lacks it.
func (w workshop) judge(ctx context.Context, m mutant, budget time.Duration) result {
	overlay, binary := w.overlay, w.binary
	if !w.shared[m.name] {
		dir := filepath.Join(w.dir, m.name)
		defer os.RemoveAll(dir)
		var err error
		if overlay, err = m.writeOverlay(w.root, dir); err == nil && m.test == nil {
			binary, err = w.build(ctx, m.name, overlay)
		}
		if err != nil {
			return result{mutant: m, err: err}
		}
	}
	if m.test != nil {
		return w.judgeByTest(ctx, m, overlay)
	}
	worlds := slices.Concat(w.worlds, m.worlds)
	return hunt(m, budget,
		func(args ...string) (exit, error) { return execute(ctx, binary, m.name, slices.Concat(worlds, args)) },
		func(args ...string) (exit, error) { return execute(ctx, w.binary, "", slices.Concat(worlds, args)) })
}

// selecting returns the environment in which a schema behaves as the named mutant, or with "" as the product.
func selecting(name string) []string { return append(os.Environ(), selectorVariable+"="+name) }

// execute runs a program to its end. Death by a signal is an error, because no seed is to blame for it.
func execute(ctx context.Context, binary, selected string, args []string) (exit, error) {
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Stdout, cmd.Stderr, cmd.Env = &stdout, &stderr, selecting(selected)
	err := cmd.Run()
	state := cmd.ProcessState
	if state == nil || !state.Exited() {
		return exit{}, fmt.Errorf("explore %s: %w", strings.Join(args, " "), err)
	}
	return exit{state.ExitCode(), stdout.String(), stderr.String(), state.UserTime() + state.SystemTime()}, nil
}
