package scratch

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestTemporaryFallsBack(t *testing.T) {
	system, fallback := t.TempDir(), t.TempDir()
	missing := filepath.Join(system, "missing")
	t.Setenv("TMPDIR", system)
	if got := Temporary(fallback).Dir; got != system {
		t.Errorf("got %s, want the system's directory", got)
	}
	t.Setenv("TMPDIR", missing)
	if got := Temporary(missing, fallback); got.Dir != fallback || got.Require(1) != nil {
		t.Errorf("got %s (%v), want the fallback", got.Dir, got.Require(1))
	}
	sorter := NewSorter(Temporary(missing), 64)
	defer sorter.Close()
	if err := sorter.Add(make([]byte, 30), nil); err != nil {
		t.Errorf("a record that fits in memory: %v", err)
	}
	if err := sorter.Add(make([]byte, 30), nil); err == nil || !strings.Contains(err.Error(), "set TMPDIR") {
		t.Errorf("a record that does not: %v", err)
	}
}
