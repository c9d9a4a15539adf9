package main

import (
	"bufio"
	"context"
	"fmt"
	"iter"
	"os"
	"slices"
	"strings"
)

// step is a row of the table. run returns the row's last cell.
type step struct {
	name, title string
	run         func(*store, context.Context) (result string, err error)
	// alone says that the quiet client pauses: the step counts CPU per request, or stops the only voter.
	alone      bool
	onlyHawser bool
}

var loadStep = step{name: "load", title: "Load", run: (*store).load}

var steps = []step{
	{name: "points", title: "Random gets and puts", run: (*store).points, alone: true},
	{name: "crash", title: "Start after kill -9", run: (*store).crash, alone: true},
	{name: "old-page", title: "One key of a page at an old revision", run: (*store).oldPage},
	{name: "first", title: "First key", run: (*store).firstKey},
	{name: "last", title: "Last key", run: (*store).lastKey},
	{name: "newest", title: "Newest key", run: (*store).newestKey},
	{name: "restart", title: "Start after a stop", run: (*store).restart, alone: true},
	{name: "settled", title: "Random gets and puts, later", run: (*store).points, alone: true},
	{name: "hashkv", title: "HashKV", run: (*store).hashKV},
	{name: "snapshot", title: "Snapshot", run: (*store).snapshot},
	{name: "backup", title: "Backup", run: (*store).backup, onlyHawser: true},
	{name: "restore", title: "Restore of that backup", run: (*store).restore, onlyHawser: true},
	{name: "scrub", title: "The scrub's checks, by `range check`", run: (*store).scrub, onlyHawser: true},
	{name: "member", title: "New member", run: (*store).addMember},
	{name: "verify", title: "Read of every key from the newest member", run: (*store).verify},
	{name: "delete", title: "Delete of a prefix with 1/16 of the keys", run: (*store).deletePrefix},
	{name: "compact", title: "Physical compaction", run: (*store).compact},
}

func stepNames() (names []string) {
	for _, s := range steps {
		names = append(names, s.name)
	}
	return names
}

func findStep(name string) (step, error) {
	i := slices.Index(stepNames(), name)
	if i < 0 {
		return step{}, fmt.Errorf("no step %q; there are %s", name, strings.Join(stepNames(), ", "))
	}
	return steps[i], nil
}

// chooseSteps parses the flag -steps.
func chooseSteps(list string) (iter.Seq[step], error) {
	if list == "-" {
		return stepsFromInput, nil
	}
	var chosen []step
	for name := range strings.SplitSeq(list, ",") {
		s, err := findStep(name)
		if err != nil {
			return nil, err
		}
		chosen = append(chosen, s)
	}
	return slices.Values(chosen), nil
}

// stepsFromInput lets a developer repeat or profile steps without another load. It skips an unknown name.
func stepsFromInput(yield func(step) bool) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		s, err := findStep(strings.TrimSpace(lines.Text()))
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		} else if !yield(s) {
			return
		}
	}
}
