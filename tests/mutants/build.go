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
	if w.overlay, err = writeOverlay(s.files(), root, dir); err != nil {
		return w, err
	}
	w.binary = filepath.Join(dir, "explore")
	return w, buildExplorer(ctx, root, s.files(), w.binary)
}

// buildExplorer builds the explorer of the module at root with some changed files, small constants, and the
// checks of all shortcuts.
func buildExplorer(ctx context.Context, root string, changed map[string]string, binary string) error {
	dir, err := os.MkdirTemp("", "hawser-explorer-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	files, err := withSmallConstants(changed, root)
	if err != nil {
		return err
	}
	overlay, err := writeOverlay(files, root, dir)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-tags=hawser_invariants", "-overlay="+overlay, "-o", binary, "./tests/simulation/explore")
	cmd.Dir, cmd.Env = root, append(os.Environ(), "GOGC=400") // the compiler collects less garbage
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go build: %w\n%s", err, out)
	}
	return nil
}

// judge hunts a mutant, after a build of its own if the schema lacks it.
func (w workshop) judge(ctx context.Context, m mutant, budget time.Duration) result {
	overlay, binary := w.overlay, w.binary
	if !w.shared[m.name] {
		dir := filepath.Join(w.dir, m.name)
		defer os.RemoveAll(dir)
		files, err := m.apply(w.root)
		if err == nil {
			overlay, err = writeOverlay(files, w.root, dir)
		}
		if err == nil && m.test == nil {
			binary = filepath.Join(dir, "explore")
			err = buildExplorer(ctx, w.root, files, binary)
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
