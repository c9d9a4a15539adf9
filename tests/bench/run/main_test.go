package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// trace runs a benchmark in an empty folder, with stand-ins that print their arguments, and returns what they print.
func trace(t *testing.T, name string, flags ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, program := range strings.Fields("make go .ci/embed .ci/bench .ci/program bin/embed/bench bin/benchmarks/report bin/benchmarks/regression bin/benchmarks/scaleout") {
		file := filepath.Join(dir, program)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte("#!/bin/sh\nprintf '%s|' "+program+" \"$@\"; echo\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	args, err := commandLine(name, flags)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + dir}
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return string(out)
}

func TestFlagsFollowTheDefaultsUnchanged(t *testing.T) {
	const want = "make|build|\ngo|run|./tests/bench/large|-keys|2000000|-dir|a $b|\n"
	if got := trace(t, "large", "-dir", "a $b"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWatchesRunsBothPrograms(t *testing.T) {
	got := trace(t, "watches")
	if !strings.Contains(got, "|-works|replay,resume,prefixes,live|") || !strings.Contains(got, "|-scenarios|storm|") {
		t.Errorf("got %q", got)
	}
}

func TestEveryBenchmarkGetsItsFlagsAndNamesExistingPackages(t *testing.T) {
	seen := map[string]bool{}
	for _, b := range benchmarks {
		if seen[b.name] || b.summary == "" {
			t.Errorf("%s is listed twice, or has no summary", b.name)
		}
		seen[b.name] = true
		commands := trace(t, b.name, "-mine")
		if takesFlags := b.name != "micro" && b.name != "programs"; takesFlags && !strings.Contains(commands, "|-mine|\n") {
			t.Errorf("%s drops its flags:\n%s", b.name, commands)
		}
		for _, folder := range regexp.MustCompile(`tests/[\w/]+`).FindAllString(commands, -1) {
			if _, err := os.Stat(filepath.Join("../../..", folder)); err != nil {
				t.Errorf("%s: %v", b.name, err)
			}
		}
	}
}

func TestTargetsOfEarlierReleasesRemain(t *testing.T) {
	for name := range strings.FieldsSeq(`page failover programs quick release six-members soak isolation follow micro cluster
		roundtrips traffic kube scale scaleout large catchup leases tenants moves embed overload splits ui snapshot`) {
		if _, err := commandLine(name, nil); err != nil {
			t.Error(err)
		}
	}
	if _, err := commandLine("nothing", nil); err == nil {
		t.Error("an unknown benchmark is accepted")
	}
}
