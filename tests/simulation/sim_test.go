package simulation

import (
	"os"
	"reflect"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const (
	// worldSeeds are the fixed seeds of `make test-long`. `make test-suites` runs a fifth of them.
	worldSeeds = 300
	// Under the race detector the engine checks its own invariants, which takes twenty times as long.
	worldSeedsUnderRace = 10
	// The first seeds run though one has failed, which shows how common that is.
	seedsDespiteFailure = 20
)

func TestMain(m *testing.M) {
	// A world keeps little and makes much garbage.
	debug.SetGCPercent(800)
	debug.SetMemoryLimit(512 << 20)
	m.Run()
}

func number(t *testing.T, name string, def uint64) uint64 {
	t.Helper()
	s := os.Getenv(name)
	if s == "" {
		return def
	}
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		t.Fatalf("%s=%s: %v", name, s, err)
	}
	return n
}

// options panics if the features of the case contradict each other.
func (c Case) options() Options {
	o, err := c.Options()
	if err != nil {
		panic(err)
	}
	return o
}

// plain returns a short run of a cluster with some features. Three seeds in four have the common faults.
func plain(seed uint64, with ...Feature) Options {
	common := []Feature{splits, transfers, longRun}
	for _, f := range []Feature{leaseUse, shortLogs, balancer, rests, lsmCompactions, spareNodes} {
		if (Case{Seed: seed}).draws(f) {
			common = append(common, f)
		}
	}
	if seed%4 != 0 {
		common = append(common, crashes, blackouts, plannedStops, pauses, fullDisks, slowDisks, lossyNetwork, partitions, brokenStreams)
	}
	o := Case{Seed: seed, Only: true, With: append(common, with...)}.options()
	o.Answers, o.mix = 0, evenMix
	return o
}

// TestWorlds runs the first seeds of what `make sim` explores, without outages of hours.
func TestWorlds(t *testing.T) {
	simulate(t, func(seed uint64) Options {
		return Case{Seed: seed, Without: []Feature{longOutage}}.options()
	}, worldSeeds, worldSeedsUnderRace)
}

// simulate runs seeds on all cores. HAWSER_SIM_SEEDS sets their number, and HAWSER_SIM_SEED replays one.
func simulate(t *testing.T, options func(seed uint64) Options, short, underRace int) {
	from, n := uint64(1), uint64(short)
	if testcluster.RaceDetector {
		n = uint64(underRace)
	}
	if testing.Short() {
		n = min(n, max(n/5, 2))
	}
	n = number(t, "HAWSER_SIM_SEEDS", n)
	if one := number(t, "HAWSER_SIM_SEED", 0); one != 0 {
		from, n = one, 1
	}
	var (
		workers sync.WaitGroup
		begun   atomic.Uint64
	)
	// Worlds share nothing, so a seed does the same beside others as alone.
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for i := begun.Add(1); i <= n && (i <= seedsDespiteFailure || !t.Failed()); i = begun.Add(1) {
				seed := from + i - 1
				stats, err := Simulate(options(seed))
				if err != nil {
					t.Errorf("seed %d after %v:\n%.3000v\nto see it again: HAWSER_SIM_SEED=%d go test -run '^%s$' ./tests/simulation", seed, stats, err, seed, t.Name())
				}
			}
		})
	}
	workers.Wait()
}

// TestSeedReplaysExactly: the whole run is a function of the seed, with every feature.
func TestSeedReplaysExactly(t *testing.T) {
	faults := []Feature{crashes, pauses, partitions, lossyNetwork, silentStreams, deposals, lateCommits, aimed, slowWorkers, starvedTasks, heldFollowers}
	worlds := [][]Feature{
		{singleNode, aimed, crashes, splits, leaseUse, authUse, largeValues, writePressure, crowd, lowMemory, lsmCompactions, idleNodes},
		append(faults, lastingOutage, moves, merges, proxies, leaseUse, shortLogs, slowSnapshots, transfers, readErrors),
		append(faults, largeValues, writePressure, crowd, lowMemory, lsmCompactions, idleNodes, authUse, balancer, rests, wipes, ballast),
		append(faults, memberChanges, oldVersion, blackouts, plannedStops, absences, fullDisks, slowDisks, brokenStreams),
		append(faults, autoSplits, backupSchedule, recoveries, slowPlanning),
		append(faults, followSource, splits),
		append(faults, twins, proxies),
		append(faults, divergence),
		append(faults, manyNodes, scatter, rehearsing, merges, stragglers),
		append(faults, lowThresholds, fills, derivedDamage, splits, leaseUse, largeValues),
		append(faults, slowTasks, slowLinkUse, spareNodes, proxies, splits, merges),
	}
	if testing.Short() {
		worlds = worlds[:2]
	}
	for _, with := range worlds {
		t.Run(JoinFeatures(with), func(t *testing.T) {
			t.Parallel()
			opt := Case{Seed: number(t, "HAWSER_SIM_SEED", 3), Only: true, With: with}.options()
			a, errA := Simulate(opt)
			b, errB := Simulate(opt)
			if !reflect.DeepEqual(a, b) || errA != nil || errB != nil {
				t.Errorf("%v, %v\n%v, %v", a, errA, b, errB)
			}
		})
	}
}
