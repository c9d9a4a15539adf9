package main

import (
	"slices"
	"strings"
	"testing"
)

func TestMistypedCommandLinesNameTheMistake(t *testing.T) {
	for args, want := range map[string]string{
		"rnage list --endpoints x":       `unknown command "rnage" for "hawser"; did you mean "range"?`,
		"snapshots save --endpoints x":   `unknown command "snapshots"`,
		"range lst -o json":              `unknown command "lst" for "hawser range"; did you mean "list"?`,
		"node --endpoints x lst -o json": `unknown command "lst"`,
		"gateway start --endpoints=x":    `"hawser proxy" replaces`,
		"grpc-proxy start":               `"hawser proxy" replaces`,
		"--enable-pprof true":            "--flag=true",
		"--data-dri=x":                   "the nearest known flag is --data-dir",
		"range describe 1 --nope":        "unknown flag: --nope",
		"user connections":               "usage: hawser user connections USER",
		"range move 1 2":                 "usage: hawser range move ID FROM TO",
		"snapshot save .":                `"." is a directory`,
	} {
		if code, _, stderr := execute(t, "", strings.Fields(args)...); code != exitUsage || !strings.Contains(stderr, want) {
			t.Errorf("%s: code %d, stderr %q, want %q", args, code, stderr, want)
		}
	}
}

func TestSingleDashFlagsAndTheirValues(t *testing.T) {
	got := doubleDashes((&app{}).rootCommand().Flags(), strings.Fields("-initial-cluster-token -abc -v -test.outputdir=x -enable-pprof -name n -h"))
	if want := strings.Fields("--initial-cluster-token -abc --v --test.outputdir=x --enable-pprof --name n -h"); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestHelpDescribesEveryCommand(t *testing.T) {
	_, short, _ := execute(t, "", "--help")
	for _, want := range []string{"\nSet up a cluster:\n  cert ", "\n  undo ", "\nPlace data:\n  job ", "\n  --data-dir ", `"hawser --help-all"`} {
		if !strings.Contains(short, want) {
			t.Errorf("no %q in:\n%s", want, short)
		}
	}
	if lines := strings.Count(short, "\n"); lines > 100 || strings.Contains(short, "--max-txn-ops") {
		t.Errorf("the help has %d lines, or a rare flag:\n%s", lines, short)
	}
	code, all, _ := execute(t, "", "--help-all")
	for _, cmd := range new(app).rootCommand().Commands() {
		if code != 0 || !strings.Contains(short, cmd.Short) || !strings.Contains(all, cmd.Short) {
			t.Errorf("a help lacks the command %s (exit code %d)", cmd.Name(), code)
		}
	}
}

func TestHelpGroupsServerFlags(t *testing.T) {
	_, server, _ := execute(t, "", "--help-all")
	for _, want := range []string{"\nTLS:\n", "--max-txn-ops int", "\n  range ", "--version"} {
		if !strings.Contains(server, want) {
			t.Errorf("no %q in:\n%s", want, server)
		}
	}
	if _, split, _ := execute(t, "", "range", "split", "--help"); strings.Contains(split, "TLS:") || !strings.Contains(split, "--keys-file") {
		t.Errorf("help of range split:\n%s", split)
	}
}

func TestVersionHasEtcdsLine(t *testing.T) {
	if _, stdout, _ := execute(t, "", "--version"); !strings.Contains(stdout, "\netcd Version: 3.7.3\n") {
		t.Errorf("output:\n%s", stdout)
	}
}
