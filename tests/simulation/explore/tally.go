package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/simulation"
)

// listedGaps is how many unreached pairs or cues a report names.
const listedGaps = 40

// tally sums up the seeds that have ended.
type tally struct {
	seeds int
	cpu   time.Duration
	// busy is the time for which worlds have run, and busyLong the part of the long ones.
	busy, busyLong time.Duration
	// reached counts the seeds that had each event.
	reached  []simulation.Event
	met      map[simulation.Pair]bool
	cues     map[string]simulation.CueCount
	answered []int
	failures []failure
}

func newTally() *tally {
	return &tally{reached: new(simulation.Stats).Reached(), met: map[simulation.Pair]bool{}, cues: map[string]simulation.CueCount{}}
}

func (t *tally) add(c simulation.Case, stats simulation.Stats, took time.Duration) {
	features, _ := c.Features() // run has checked them
	t.seeds++
	t.busy += took
	if simulation.IsLong(features) {
		t.busyLong += took
	}
	t.answered = append(t.answered, stats.Answered)
	for i, e := range stats.Reached() {
		t.reached[i].Count += min(e.Count, 1)
	}
	maps.Copy(t.met, stats.Served)
	for _, p := range simulation.FeaturePairs(features) {
		t.met[p] = true
	}
	for name, count := range stats.Cues {
		sum := t.cues[name]
		t.cues[name] = simulation.CueCount{Seen: sum.Seen + count.Seen, Struck: sum.Struck + count.Struck}
	}
}

// print lists the events, the rarest last, and the gaps of the search. It returns the events that no seed has reached.
func (t *tally) print(out io.Writer) (missed []string) {
	if t.seeds == 0 {
		fmt.Fprintln(out, "no seed has ended")
		return nil
	}
	fmt.Fprintf(out, "\n%7s  %s\n", "seeds", "event")
	for _, e := range slices.SortedStableFunc(slices.Values(t.reached), func(a, b simulation.Event) int { return b.Count - a.Count }) {
		fmt.Fprintf(out, "%7d  %s\n", e.Count, e.Name)
		if e.Count == 0 {
			missed = append(missed, e.Name)
		}
	}
	t.printCues(out)
	t.printPairs(out)
	slices.Sort(t.answered)
	fmt.Fprintf(out, "\n%d seeds in %v of CPU time, %d failed; a median of %d answered requests; long worlds took %.0f%% of the time\n",
		t.seeds, t.cpu.Round(time.Second), len(t.failures), t.answered[t.seeds/2], 100*t.busyLong.Seconds()/t.busy.Seconds())
	return missed
}

func (t *tally) printCues(out io.Writer) {
	unstruck := slices.DeleteFunc(slices.Sorted(maps.Keys(t.cues)), func(name string) bool { return t.cues[name].Struck > 0 })
	printGaps(out, fmt.Sprintf("%d of the %d kinds of cues that occurred were never aimed at", len(unstruck), len(t.cues)), unstruck)
}

func (t *tally) printPairs(out io.Writer) {
	all := simulation.Pairs()
	var unmet []string
	for _, p := range all {
		if !t.met[p] {
			unmet = append(unmet, p.String())
		}
	}
	printGaps(out, fmt.Sprintf("%d of %d pairs were not reached", len(unmet), len(all)), unmet)
}

func printGaps(out io.Writer, heading string, gaps []string) {
	if len(gaps) > listedGaps {
		gaps = append(gaps[:listedGaps], "…")
	}
	fmt.Fprintf(out, "\n%s\n", strings.Join(append([]string{heading}, gaps...), "\n  "))
}
