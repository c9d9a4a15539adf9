package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/simulation"
)

func explore(sim simulator, args string) (code int, output string) {
	var out strings.Builder
	return run(strings.Fields(args), &out, &out, sim), out.String()
}

func passes(simulation.Case) (simulation.Stats, error) { return simulation.Stats{Answered: 7}, nil }

// needsMergesAndPauses fails in half of the courses of events, and differently without leases.
func needsMergesAndPauses(c simulation.Case) (simulation.Stats, error) {
	features, err := c.Features()
	switch {
	case err != nil || !slices.Contains(features, "merges") || !slices.Contains(features, "pauses") || (c.Variant+uint64(len(features)))%2 == 0:
		return simulation.Stats{}, err
	case !slices.Contains(features, "leases"):
		return simulation.Stats{}, errors.New("another failure")
	}
	return simulation.Stats{}, fmt.Errorf("node %d has lost key %q", len(features), fmt.Sprint("k", c.Variant))
}

func TestFailureIsShrunkToACommandThatReplaysIt(t *testing.T) {
	code, out := explore(needsMergesAndPauses, "-from 1 -workers 1 -with leases")
	_, args, _ := strings.Cut(out, "go run ./tests/simulation/explore")
	if code != exitFailure || !strings.HasSuffix(args, "-only -with splits,merges,leases,pauses\n") {
		t.Fatalf("exit code %d:\n%s", code, out)
	}
	if code, out = explore(needsMergesAndPauses, args); code != exitFailure || !strings.Contains(out, "has lost key") {
		t.Errorf("the replay ends with %d:\n%s", code, out)
	}
}

func TestLongRunFailsForAnEventThatNoSeedReached(t *testing.T) {
	if code, out := explore(passes, "-count 10"); code != 0 || !strings.Contains(out, "10 seeds") || !strings.Contains(out, "median of 7") {
		t.Errorf("a short run ends with %d:\n%s", code, out)
	}
	if code, out := explore(passes, fmt.Sprint("-count ", coverageSeeds)); code != exitFailure || !strings.Contains(out, "no seed reached: grant of a deposed") {
		t.Errorf("a long run ends with %d:\n%s", code, out)
	}
}

func TestReportNamesWhatTheSearchHasNotReached(t *testing.T) {
	_, out := explore(func(simulation.Case) (simulation.Stats, error) {
		return simulation.Stats{
			Served: map[simulation.Pair]bool{{First: "a put", Second: "through a proxy"}: true},
			Cues:   map[string]simulation.CueCount{"log: hit": {Seen: 1, Struck: 1}, "log: missed": {Seen: 1}},
		}, nil
	}, "-count 3")
	for text, want := range map[string]bool{
		"a put + on a node without a replica": true, "a put + through a proxy": false, "log: missed": true, "log: hit": false,
	} {
		if strings.Contains(out, text) != want {
			t.Errorf("the report has %q: %v, want %v:\n%s", text, !want, want, out)
		}
	}
}

func TestRunStopsOnTimeWhileWorldsGoOn(t *testing.T) {
	never := make(chan struct{})
	defer close(never)
	code, out := explore(func(c simulation.Case) (simulation.Stats, error) { <-never; return passes(c) }, "-time 1ms")
	if code != 0 || !strings.Contains(out, "no seed has ended") {
		t.Errorf("exit code %d:\n%s", code, out)
	}
}

func TestJSONNamesTheFailingSeed(t *testing.T) {
	code, out := explore(func(c simulation.Case) (simulation.Stats, error) {
		if c.Seed == 12 {
			return simulation.Stats{}, errors.New("wrong\nin detail")
		}
		return passes(c)
	}, "-json -from 10 -workers 1")
	if code != exitFailure || !strings.Contains(out, "running seed 12\n") || !strings.Contains(out, `"failure":{"seed":12,"error":"wrong"}`) {
		t.Errorf("exit code %d:\n%s", code, out)
	}
}

func TestBadArgumentsAreUsageErrors(t *testing.T) {
	for _, args := range []string{"-with typo", "-with single-node,proxies", "-workers 0", "-time -1s", "-time 1", "stray", "-seed 0", "-shrink"} {
		if code, out := explore(passes, args); code != exitUsage || out == "" {
			t.Errorf("%s: exit code %d, %q", args, code, out)
		}
	}
}
