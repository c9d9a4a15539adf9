package simulation

import (
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/testcluster"
)

// seeds is how many runs the short form makes; `make sim` sets
// HAWSER_SIM_SEEDS, and HAWSER_SIM_SEED replays one.
const (
	seeds        = 150
	steps        = 3000
	clusterSeeds = 100
	// Under the race detector the engine checks its own invariants, which takes
	// twenty times as long, and one goroutine does nearly everything here.
	seedsUnderRace        = 40
	clusterSeedsUnderRace = 10
	// The first seeds run though one has failed, which shows how common that is.
	seedsDespiteFailure = 20
)

func TestMain(m *testing.M) {
	// A world keeps little and makes much garbage.
	debug.SetGCPercent(800)
	debug.SetMemoryLimit(512 << 20)
	m.Run()
}

// shards are the numbers of workers that a node may have.
var shards = [2]int{1, 4}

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

func options(seed uint64) Options {
	return withWriteLoad(Options{
		Seed: seed, Steps: steps, Clients: 5, Shards: shards[seed/4%2], Faults: seed%4 != 0,
		Compactions: seed%3 == 0, Drift: 50, Splits: 40, Patience: 3000, Leases: seed%2 == 0, Auth: seed%5 < 2,
	})
}

// withWriteLoad adds what is too expensive for every seed to a share of them.
func withWriteLoad(o Options) Options {
	draw := rand.New(rand.NewPCG(o.Seed, 0x6c6f6164)).IntN
	o.LargeValues, o.Pressure = draw(4) == 0, draw(12) == 0
	if draw(5) == 0 {
		o.Crowd, o.Pressure = 42, draw(2) == 0
	}
	o.Idle = draw(6) == 0
	return o
}

// clusterSteps are the steps of a run of several nodes.
const clusterSteps = 6_000

// clusterOptions draws each choice by itself, so that all combinations occur.
func clusterOptions(seed uint64) Options {
	draw := rand.New(rand.NewPCG(seed, 0x6f707473)).IntN
	o := Options{
		Seed: seed, Steps: clusterSteps, Nodes: 3, Clients: 6, Shards: shards[draw(2)], Faults: seed%4 != 0,
		Compactions: draw(3) == 0, Drift: 50, Splits: 6, Patience: 2000, Leases: draw(2) == 0, Auth: draw(5) < 2,
		Network: NetworkOptions{MinDelay: 200 * time.Microsecond, MaxDelay: 10 * time.Millisecond, Repeated: 10},
	}
	switch draw(6) {
	case 0:
		o.Nodes = 5
	case 1, 2:
		o.Nodes, o.Replicas = 5, 3
	}
	if draw(3) > 0 {
		o.IdleTicks, o.Rests = 31+draw(5), true
	}
	if draw(3) > 0 {
		o.KeepEntries, o.MaxLogBytes = 4, 1
	}
	if o.Faults {
		o.Network.Lost, o.Network.Late, o.Network.Broken = 10, 10, 20
		o.Rare = []int{1, 3, 8}[draw(3)]
		o.Wipes = draw(5) == 0
	}
	o.Balance = draw(2) == 0
	if draw(8) == 0 {
		o.MaxVersion = placementpb.Version2 // a cluster that has not finished its upgrade
	}
	return withWriteLoad(o)
}

// TestSimulatedNode runs many seeds of one node: every fourth without faults.
func TestSimulatedNode(t *testing.T) { simulate(t, options, seeds, seedsUnderRace) }

// TestSimulatedCluster runs many seeds of three nodes, and of five with five or three replicas.
// Each kind of fault must occur in them.
func TestSimulatedCluster(t *testing.T) {
	s, whole := simulate(t, withProxies(clusterOptions), clusterSeeds, clusterSeedsUnderRace)
	if !whole {
		return
	}
	for what, count := range map[string]int{
		"lost message":                 s.FramesLost,
		"repeated message":             s.FramesRepeated,
		"late message":                 s.FramesLate,
		"one-way partition":            s.OneWay,
		"other partition":              s.Partitions - s.OneWay,
		"broken connection":            s.Broken,
		"pause":                        s.Pauses,
		"skewed clock":                 s.Skewed,
		"crash between steps":          s.Crashes,
		"crash before a commit":        s.CommitCrashes,
		"crash within a compaction":    s.CompactionCrashes,
		"crash within an installation": s.InstallCrashes,
		"blackout":                     s.Blackouts,
		"slow disk":                    s.SlowDisks,
		"failing disk":                 s.DiskFaults,
		"wiped disk":                   s.Wiped,
		"full disk":                    s.FullDisks,
		"snapshot that was taken":      s.Taken,
		"snapshot that was cut off":    s.CutOff,
		"hand-over of a range":         s.Transferred,
		"hand-over of the sequencer":   s.Departed,
		"crash of a range's leader":    s.LeaderCrashes,
		"crash of the sequencer":       s.SequencerCrashes,
		"leader moved by the balancer": s.Balanced,
		"request through a proxy":      s.Proxies.Answered,
		"watch through a proxy":        s.Proxies.Events,
		"crash of a proxy":             s.Proxies.Crashes,
		"partition of a proxy":         s.Proxies.Partitions,
		"pause of a proxy":             s.Proxies.Pauses,
		"planned stop":                 s.Left,
		"remote read":                  s.RemoteReads,
		"remote read of history":       s.RemoteHistory,
		"message of a remote feed":     s.Fed,
		"previous version in a feed":   s.FedPrevious,
		"previous version in history":  s.HistoryPrevious,
		"stalled watch":                s.Stalled,
		"fence":                        s.Fenced,
		"witness":                      s.Witnessed,
		"delegated request":            s.Delegated,
		"latch out of key order":       s.Unordered,
		"split":                        s.Splits,
	} {
		if count == 0 {
			t.Errorf("no seed had a %s", what)
		}
	}
	for e := range writeEvents {
		if s.Writes[e] == 0 && e != throttledLeader { // that one is a goal of TestDirectedRuns
			t.Errorf("no seed had a %s", e)
		}
	}
}

// simulate runs seeds on all cores. whole says that those of the short form, or more, have passed.
func simulate(t *testing.T, options func(seed uint64) Options, short, underRace int) (total Stats, whole bool) {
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
		mu      sync.Mutex // guards total
	)
	// Worlds share nothing, so a seed does the same beside others as alone.
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for i := begun.Add(1); i <= n && (i <= seedsDespiteFailure || !t.Failed()); i = begun.Add(1) {
				seed := from + i - 1
				stats, err := Simulate(options(seed))
				if err != nil {
					t.Errorf("seed %d after %v:\n%v\nto see it again: HAWSER_SIM_SEED=%d go test -run '^%s$' ./tests/simulation", seed, stats, err, seed, t.Name())
				}
				mu.Lock()
				total.add(stats)
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	t.Logf("seeds %d to %d: %v", from, from+n-1, total)
	return total, n >= uint64(short) && !t.Failed()
}

// TestSeedReplaysExactly: the whole run is a function of the seed.
func TestSeedReplaysExactly(t *testing.T) {
	loaded := func(o Options) Options {
		o.LargeValues, o.Pressure, o.Crowd, o.Compactions, o.Idle = true, true, 42, true, true
		return o
	}
	seed := number(t, "HAWSER_SIM_SEED", 3)
	for _, opt := range []Options{
		options(seed), loaded(options(seed + 2)), clusterOptions(seed + 5), loaded(clusterOptions(seed)),
		memberOptions(seed), sizeOptions(seed), directedOptions(uint64(len(goals()))), backupOptions(seed), followOptions(seed),
	} {
		a, errA := Simulate(opt)
		b, errB := Simulate(opt)
		if a != b || (errA == nil) != (errB == nil) {
			t.Errorf("%+v:\n%v, %v\n%v, %v", opt, a, errA, b, errB)
		}
	}
}
