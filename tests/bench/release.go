package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/bench/scaling"
)

// headline is a section at small sizes, with the figures of one column that two builds are compared by.
type headline struct {
	section, column string
	sizes           harness.Sizes
	figures         []string
}

var headlines = []headline{
	{
		"large-values", harness.Hawser, harness.Sizes{Rounds: 3, MB: 40, Time: 3 * second},
		[]string{"Guarded updates", "CPU per update"},
	},
	{
		"small-puts", "64 ranges", harness.Sizes{Rounds: 3, Keys: 5000, Settle: second, Time: 2 * second, Skip: []string{"1 range", "16 clients"}},
		[]string{"256 clients: CPU per put"},
	},
	{
		"transactions", harness.Hawser, harness.Sizes{Rounds: 3, Keys: 20_000, Time: 2 * second, Skip: []string{"Lease grants"}},
		[]string{"Transactions over two ranges", "CPU per transaction"},
	},
	{
		"bulk-writers", harness.Hawser, harness.Sizes{Rounds: 3, Settle: 2 * second, Time: 5 * second, Period: 5 * second},
		[]string{"The quiet client's p99"},
	},
	{
		"kubernetes", harness.Hawser, harness.Sizes{Rounds: 3, MB: 50, Rate: 500, Settle: 2 * second, Period: 3 * second, Time: 9 * second},
		[]string{"Median write latency", "p99 of writes", "CPU per write", "Disk space", "Memory without mapped files", "Restart of a member"},
	},
	{
		// Ranges need a minute to spread, and the capped links bound the rate, so this has one round.
		"capped-links", "6 members",
		harness.Sizes{Rounds: 1, Keys: 1000, Settle: 5 * second, Time: 90 * second, Period: 20 * second, Skip: []string{"3 members", "12 members", "Gets"}},
		[]string{"Puts"},
	},
	{
		"large-beside-tiny", harness.Hawser, harness.Sizes{Rounds: 1, MB: 4096, Keys: 20_000, Time: 2 * minute, Period: minute},
		[]string{scaling.RelativeRate},
	},
	{"repair", harness.Hawser, harness.Sizes{Rounds: 1, MB: 4096, Settle: 25 * second}, []string{scaling.RepairTime}},
	{"lagging-quorum", harness.Hawser, harness.Sizes{Rounds: 1, MB: 4096}, pauseFigures},
	{"lagging-quorum-six", harness.Hawser, harness.Sizes{Rounds: 1, MB: 4096}, pauseFigures},
}

var pauseFigures = []string{scaling.ShortWritten, scaling.ShortOthers, scaling.LongWritten, scaling.LongOthers}

// largeStores are sections that only compare two builds.
var largeStores = []section{
	largeStore("large-beside-tiny", scaling.LargeBesideTiny),
	largeStore("repair", scaling.Repair),
	largeStore("lagging-quorum", scaling.LaggingQuorum(3)),
	largeStore("lagging-quorum-six", scaling.LaggingQuorum(6)),
}

func largeStore(name string, run func(context.Context, *harness.Run) error) section {
	return section{name: name, run: run, ownCommand: "make bench-stores", plan: func(harness.Sizes) time.Duration { return 10 * minute }}
}

func headlineOf(s section) (headline, bool) {
	if i := slices.IndexFunc(headlines, func(h headline) bool { return h.section == s.name }); i >= 0 {
		return headlines[i], true
	}
	return headline{}, false
}

func headlineSections() []section {
	return slices.DeleteFunc(slices.Concat(sections, largeStores), func(s section) bool {
		_, has := headlineOf(s)
		return !has
	})
}

// The builds that are compared.
const (
	previous = iota
	current
	builds
)

// comparison has a figure's value in each round of both builds.
type comparison struct {
	name   string
	unit   harness.Unit
	rounds [builds][]float64
}

// compareWith runs sections on two binaries in turn, and prints their figures side by side. It fails if a
// section does, but not for a slow result.
func (o *options) compareWith(ctx context.Context, binary string, chosen []section) (failed error) {
	var all []comparison
	for _, s := range chosen {
		compared, err := o.compare(ctx, s, [builds]string{previous: binary, current: o.hawser})
		all = append(all, compared...)
		if failed = errors.Join(failed, err); ctx.Err() != nil {
			break
		}
	}
	fmt.Print("\n", table(all))
	return failed
}

// compare runs a section's rounds. The binaries take turns to go first, so that a drift of the machine meets both.
func (o *options) compare(ctx context.Context, s section, binaries [builds]string) ([]comparison, error) {
	h, _ := headlineOf(s)
	sizes := h.sizes
	sizes.Rounds = 1
	sizes.Skip = append(slices.Clone(sizes.Skip), harness.Etcd)
	compared := make([]comparison, len(h.figures))
	order := []int{previous, current}
	for round := range cmp.Or(o.rounds, h.sizes.Rounds) {
		for _, build := range order {
			fmt.Printf("\n== %s, round %d, %s\n", s.name, round+1, binaries[build])
			run := &harness.Run{Sizes: sizes, Hawser: binaries[build], Profiles: o.profiles}
			if err := s.runIn(ctx, o.dir, run); err != nil {
				return nil, fmt.Errorf("%s on %s: %w", s.name, binaries[build], err)
			}
			for i, name := range h.figures {
				values, unit := run.Values(h.column, name)
				if len(values) != 1 || !(values[0] > 0) {
					return nil, fmt.Errorf("%s on %s lacks the figure %q", s.name, binaries[build], name)
				}
				compared[i].name = s.name + ", " + name
				compared[i].unit = unit
				compared[i].rounds[build] = append(compared[i].rounds[build], values[0])
			}
		}
		slices.Reverse(order)
	}
	return compared, nil
}

// verdict is a tie unless every round of one build beats every round of the other.
func (c comparison) verdict() string {
	before, now := c.rounds[previous], c.rounds[current]
	rose := slices.Min(now) > slices.Max(before)
	fell := slices.Max(now) < slices.Min(before)
	switch {
	case len(now) == 1:
		return "one round"
	case !rose && !fell:
		return "tie"
	case rose == c.unit.MoreIsBetter():
		return "better"
	}
	return "WORSE"
}

// table returns the medians and their spreads in Markdown.
func table(all []comparison) string {
	var b strings.Builder
	b.WriteString("| Figure | Previous release | This build | Ratio | Verdict |\n|---|--:|--:|--:|---|\n")
	for _, c := range all {
		before, now := c.rounds[previous], c.rounds[current]
		fmt.Fprintf(&b, "| %s | %s | %s | %.2f | %s |\n", c.name, harness.SpreadOf(before).Text(c.unit), harness.SpreadOf(now).Text(c.unit),
			harness.Median(now)/harness.Median(before), c.verdict())
	}
	return b.String()
}
