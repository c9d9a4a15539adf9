package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// mutant is a small wrong change of the product that breaks one of its guarantees.
type mutant struct {
	name string
	// rule is a rule of the revision protocol, a point of the availability promise, or shortcutRule.
	rule string
	// change says in one sentence what the product then does wrong.
	change string
	// required: a run fails if this one survives, however many others are caught.
	required bool
	edits    []edit
	// test, unless nil, takes the place of the simulation.
	test *unitTest
	// worlds are flags of the explorer that narrow its hunt. Only the sample has them.
	worlds []string
}

// edit replaces a text that occurs exactly once in a file, whose path starts at the module's root.
type edit struct{ file, old, new string }

func allMutants() []mutant {
	return slices.Concat(protocolMutants, tenantMutants, moveMutants, copyMutants, historyMutants, retentionMutants, availabilityMutants, waitMutants, scaleMutants, version4Mutants, memberMutants, depositMutants, recoveryMutants, deletionMutants, shortcutMutants, slipMutants, blindMutants)
}

// apply returns the changed files by their paths in the module at root.
func (m mutant) apply(root string) (map[string]string, error) {
	files := map[string]string{}
	for _, e := range m.edits {
		text, ok := files[e.file]
		if !ok {
			content, err := os.ReadFile(filepath.Join(root, e.file))
			if err != nil {
				return nil, fmt.Errorf("mutant %s: %w", m.name, err)
			}
			text = string(content)
		}
		if n := strings.Count(text, e.old); n != 1 {
			return nil, fmt.Errorf("mutant %s: %s has %q %d times; make the same mistake in today's code", m.name, e.file, e.old, n)
		}
		files[e.file] = strings.Replace(text, e.old, e.new, 1)
	}
	return files, nil
}

// writeOverlay writes the changed files into dir, and returns the argument for go build's -overlay.
func (m mutant) writeOverlay(root, dir string) (string, error) {
	files, err := m.apply(root)
	if err != nil {
		return "", err
	}
	return writeOverlay(files, root, dir)
}

// writeOverlay writes files into dir that take the place of those in the module at root.
func writeOverlay(files map[string]string, root, dir string) (string, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	replace := map[string]string{}
	for i, file := range slices.Sorted(maps.Keys(files)) {
		// With the suffix .go, a directory within the module would be a package.
		changed := filepath.Join(dir, strconv.Itoa(i)+"-"+filepath.Base(file)+".txt")
		if err := os.WriteFile(changed, []byte(files[file]), 0o644); err != nil {
			return "", err
		}
		replace[filepath.Join(root, file)] = changed
	}
	overlay, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, overlay, 0o644)
}
