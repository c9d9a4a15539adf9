package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/tests/bench/failover"
	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/bench/isolation"
	"github.com/hawser-kv/hawser/tests/bench/kube"
	"github.com/hawser-kv/hawser/tests/bench/large"
	"github.com/hawser-kv/hawser/tests/bench/rates"
	"github.com/hawser-kv/hawser/tests/bench/scaling"
	"github.com/hawser-kv/hawser/tests/bench/traffic"
	"github.com/hawser-kv/hawser/tests/bench/transfer"
	"github.com/hawser-kv/hawser/tests/bench/watches"
)

// section measures one table of the benchmark page.
type section struct {
	name string
	run  func(context.Context, *harness.Run) error
	// full has the published sizes, and quick those that only show that the section works.
	full, quick harness.Sizes
	// plan returns the time that it takes on two cores. Its constants are for starts and fills at the published sizes.
	plan func(harness.Sizes) time.Duration
	// base is the column to which ratios refer, if that is not etcd's.
	base string
	// ownCommand is set if `make bench` leaves it out.
	ownCommand string
	// isolated sections need root and iproute2.
	isolated bool
}

const (
	second = time.Second
	minute = time.Minute
)

// times returns a duration for each of a number of clusters or loads in each round.
func times(s harness.Sizes, n int, d time.Duration) time.Duration {
	return time.Duration(s.Rounds*n) * d
}

// searchSteps is the usual number of steps until the highest rate of the Kubernetes workload is found.
const searchSteps = 8

func planKubernetes(s harness.Sizes) time.Duration {
	return times(s, 2, 15*second+s.Settle+2*s.Period+s.Time+searchSteps*s.Step)
}

func planIsolation(s harness.Sizes) time.Duration { return times(s, 2, 3*second+s.Settle+s.Time) }
func planMetaGroup(s harness.Sizes) time.Duration { return 15*second + times(s, 4, s.Time) }

func planWork(s harness.Sizes) time.Duration {
	return times(s, 2, 150*second+6*s.Time)
}

var quickWork = harness.Sizes{Rounds: 1, Keys: 2000, Settle: second / 5, Time: second / 5}

var quickIsolation = harness.Sizes{Rounds: 1, Keys: 40, MB: 3, Settle: second / 5, Time: second, Period: second / 2}

// sections run in this order.
var sections = []section{
	{
		name: "kubernetes", run: kube.Compare, plan: planKubernetes,
		full:  harness.Sizes{Rounds: 3, MB: 500, Rate: 500, Settle: 5 * second, Period: 30 * second, Time: 30 * second, Step: 10 * second},
		quick: harness.Sizes{Rounds: 1, MB: 8, Rate: 100, Settle: second, Period: second, Time: 2 * second, Step: second},
	},
	{
		name: "six-members", run: kube.SixMembers, plan: planKubernetes, base: kube.ThreeMembers,
		full:  harness.Sizes{Rounds: 1, MB: 300, Rate: 150, Settle: 5 * second, Period: 10 * second, Time: 40 * second},
		quick: harness.Sizes{Rounds: 1, MB: 20, Rate: 50, Settle: second, Period: second, Time: 2 * second},
	},
	{
		name: "large-values", run: rates.LargeValues,
		full:  harness.Sizes{Rounds: 3, MB: 1000, Time: 10 * second},
		quick: harness.Sizes{Rounds: 2, MB: 5, Time: second / 2},
		plan:  func(s harness.Sizes) time.Duration { return times(s, 2, 25*second+s.Time) },
	},
	{
		name: "small-puts", run: rates.SmallPuts,
		full:  harness.Sizes{Rounds: 3, Keys: 20_000, Settle: 35 * second, Time: 3 * second},
		quick: harness.Sizes{Rounds: 2, Keys: 1000, Settle: second, Time: second / 2},
		plan:  func(s harness.Sizes) time.Duration { return 20*second + s.Settle + times(s, 6, s.Time) },
	},
	{
		name: "transactions", run: rates.MetaGroup(3), plan: planMetaGroup,
		full:  harness.Sizes{Rounds: 3, Keys: 20_000, Time: 2 * second},
		quick: harness.Sizes{Rounds: 1, Keys: 1000, Time: second / 2},
	},
	{
		name: "transactions-nine", run: rates.MetaGroup(9), plan: planMetaGroup,
		full:  harness.Sizes{Rounds: 3, Keys: 20_000, Time: 2 * second},
		quick: harness.Sizes{Rounds: 1, Keys: 1000, Time: second / 2},
	},
	{
		name: "round-trips", run: rates.RoundTrips,
		full:  harness.Sizes{Rounds: 3, Keys: harness.Namespaces, Settle: 2 * second, Time: 1500 * time.Millisecond},
		quick: harness.Sizes{Rounds: 1, Keys: harness.Namespaces, Settle: second / 5, Time: second / 2},
		plan:  func(s harness.Sizes) time.Duration { return times(s, 2, 2*second+s.Settle+2*s.Time) },
	},
	{
		name: "everyday", run: rates.Everyday,
		full:  harness.Sizes{Rounds: 3, Keys: 1000, Settle: 90 * second, Time: 6 * second, Period: 60 * second},
		quick: harness.Sizes{Rounds: 1, Keys: 600, Settle: second, Time: second, Period: second},
		plan:  func(s harness.Sizes) time.Duration { return 5*second + s.Settle + s.Period + times(s, 4, s.Time) },
	},
	{
		name: "small-member", run: rates.SmallMember,
		full:  harness.Sizes{Rounds: 3, Keys: 20_000, Time: 8 * second, Period: 130 * second},
		quick: harness.Sizes{Rounds: 2, Keys: 500, Time: second / 2, Period: second},
		plan:  func(s harness.Sizes) time.Duration { return times(s, 2, 4*second+s.Time) + s.Period },
	},
	{
		name: "watches", run: watches.Deliveries,
		full:  harness.Sizes{Rounds: 3, Keys: 10_000, Time: second / 2},
		quick: harness.Sizes{Rounds: 1, Keys: 500, Time: second / 10},
		plan:  func(s harness.Sizes) time.Duration { return 30*second + times(s, 9, s.Time+second) },
	},
	{
		name: "watches-proxied", run: watches.ThroughProxies,
		full:  harness.Sizes{Rounds: 3, Keys: 10_000, Time: second / 2, Skip: []string{"One replays"}},
		quick: harness.Sizes{Rounds: 1, Keys: 500, Time: second / 10},
		plan:  func(s harness.Sizes) time.Duration { return 20*second + times(s, 4, s.Time+2*second) },
	},
	{
		name: "import-export", run: transfer.ImportAndExport,
		full:  harness.Sizes{Rounds: 3, Keys: 500_000, Settle: second},
		quick: harness.Sizes{Rounds: 1, Keys: 5000},
		plan:  func(s harness.Sizes) time.Duration { return times(s, 6, 15*second+s.Settle) },
	},
	{
		name: "large-store", run: large.Store,
		full:  harness.Sizes{Rounds: 3, Keys: 2_000_000, Settle: 2 * second},
		quick: harness.Sizes{Rounds: 1, Keys: 10_000, Settle: second / 2},
		plan:  func(s harness.Sizes) time.Duration { return times(s, 2, 32*second+2*s.Settle) },
	},
	{
		name: "failover", run: failover.Pauses, isolated: true,
		full:  harness.Sizes{Rounds: 3, Keys: 64, Settle: 700 * time.Millisecond},
		quick: harness.Sizes{Rounds: 1, Keys: 16, Settle: 700 * time.Millisecond},
		// The eight pauses of a round add up to about 30 s on etcd, and 10 s on Hawser.
		plan: func(s harness.Sizes) time.Duration { return times(s, 2, 25*second+8*3*s.Settle) },
	},
	{
		name: "bulk-writers", run: isolation.BesideBulkWriters, plan: planIsolation, quick: quickIsolation,
		full: harness.Sizes{Rounds: 3, Settle: 2 * second, Time: 10 * second, Period: 5 * second},
	},
	{
		name: "beside-import", run: isolation.BesideAnImport, plan: planIsolation, quick: quickIsolation,
		full: harness.Sizes{Rounds: 3, Keys: 1_000_000, Settle: 2 * second, Time: 20 * second},
	},
	{
		name: "storm", run: isolation.BesideAStorm, plan: planIsolation, quick: quickIsolation,
		full: harness.Sizes{Rounds: 3, Keys: 10_000, Settle: 2 * second, Time: 10 * second},
	},
	{
		name: "storm-one-member", run: isolation.StormOnOneMember, plan: planIsolation, quick: quickIsolation,
		full: harness.Sizes{Rounds: 3, Keys: 10_000, Settle: 2 * second, Time: 10 * second},
	},
	{
		name: "storm-proxied", run: isolation.StormThroughAProxy, plan: planIsolation, quick: quickIsolation,
		full: harness.Sizes{Rounds: 3, Keys: 10_000, Settle: 2 * second, Time: 10 * second},
	},
	{
		name: "memory-limit", run: isolation.UnderALimit, quick: quickIsolation,
		full: harness.Sizes{Rounds: 1, Keys: 10_000, MB: 200, Settle: 2 * second, Time: 2 * minute, Period: 5 * second},
		plan: func(s harness.Sizes) time.Duration { return times(s, 1, 10*second+s.Settle+s.Time) },
	},
	{
		name: "capped-cpu", run: scaling.CappedCPU,
		full:  harness.Sizes{Rounds: 1, Keys: 20_000, MB: 4096, Settle: 40 * second, Time: 35 * second, Period: 18 * second},
		quick: harness.Sizes{Rounds: 1, Keys: 1000, MB: 4, Settle: second, Time: 2 * second, Period: 1800 * time.Millisecond},
		plan: func(s harness.Sizes) time.Duration {
			return times(s, 1, minute+time.Duration(s.MB)*95*time.Millisecond+2*s.Settle+7*s.Time)
		},
	},
	{
		name: "capped-links", run: scaling.CappedLinks, isolated: true,
		full:  harness.Sizes{Rounds: 1, Keys: 1000, Settle: 5 * second, Time: 3 * minute, Period: 30 * second},
		quick: harness.Sizes{Rounds: 1, Keys: 50, Settle: second, Time: 5 * second, Period: 4 * second},
		plan:  func(s harness.Sizes) time.Duration { return times(s, 4, 10*second+s.Settle+s.Time) },
	},
	{
		name: "traffic", run: traffic.BetweenMembers, isolated: true,
		// Leaders move once the same nodes have answered for 30 s, and a range is quiesced after 30 s without a write.
		full:  harness.Sizes{Rounds: 1, Rate: 60, Settle: 50 * second, Time: 4 * second, Period: 35 * second},
		quick: harness.Sizes{Rounds: 1, Rate: 20, Time: second, Period: second},
		plan:  func(s harness.Sizes) time.Duration { return 20*second + s.Settle + 4*s.Time + s.Period },
	},
	{
		name: "soak", run: kube.Soak, base: kube.MiddleThird, ownCommand: "make bench-soak",
		full:  harness.Sizes{Rounds: 1, MB: 30_000, Rate: 500, Settle: 10 * second, Period: 5 * minute, Time: 30 * minute, Step: minute},
		quick: harness.Sizes{Rounds: 1, MB: 8, Rate: 50, Settle: second, Period: second, Time: 7 * second, Step: 2 * second},
		plan:  func(s harness.Sizes) time.Duration { return 5*minute + s.Time },
	},
	{
		name: "hundred-million", run: large.Store, ownCommand: "make bench-large",
		full:  harness.Sizes{Rounds: 1, Keys: 100_000_000, Settle: 3 * second, Skip: []string{harness.Etcd}},
		quick: harness.Sizes{Rounds: 1, Keys: 10_000, Settle: second / 2, Skip: []string{harness.Etcd}},
		plan:  func(harness.Sizes) time.Duration { return 30 * minute },
	},
	{
		name: "work-small-values", run: large.Work(1, 100), plan: planWork, ownCommand: workCommand, quick: quickWork,
		full: harness.Sizes{Rounds: 1, Keys: 1_500_000, Settle: second, Time: 3 * second},
	},
	{
		name: "work-large-values", run: large.Work(1, 4096), plan: planWork, ownCommand: workCommand, quick: quickWork,
		full: harness.Sizes{Rounds: 1, Keys: 150_000, Settle: second, Time: 3 * second},
	},
	{
		name: "work-three-members", run: large.Work(3, 100), plan: planWork, ownCommand: workCommand, quick: quickWork,
		full: harness.Sizes{Rounds: 1, Keys: 500_000, Settle: second, Time: 3 * second},
	},
	{
		name: "work-twenty-million", run: large.Growth, ownCommand: workCommand, quick: quickWork,
		full: harness.Sizes{Rounds: 1, Keys: 20_000_000, Settle: second, Time: 5 * second},
		plan: func(harness.Sizes) time.Duration { return 20 * minute },
	},
}

const workCommand = "make bench-work"

func (s section) planned() time.Duration { return s.plan(s.full) }

func planned(all []section) (sum time.Duration) {
	for _, s := range all {
		sum += s.planned()
	}
	return sum
}

// choose returns the sections of a list of names, in which "all" stands for those of `make bench`.
func choose(from []section, list string) (chosen []section, _ error) {
	for name := range strings.SplitSeq(list, ",") {
		named := slices.DeleteFunc(slices.Clone(from), func(s section) bool {
			return s.name != name && (name != "all" || s.ownCommand != "")
		})
		if len(named) == 0 {
			return nil, fmt.Errorf("no section is named %q; -list lists them", name)
		}
		chosen = append(chosen, named...)
	}
	return chosen, nil
}
