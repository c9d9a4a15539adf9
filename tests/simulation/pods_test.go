package simulation

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const (
	podSeeds          = 10
	podSeedsUnderRace = 2
	// podTime is how long the faults last.
	podTime = 30 * time.Second
)

// podOptions are those of a cluster of three or five pods with --join.
func podOptions(seed uint64, script func(*world) error) Options {
	o := scriptOptions(seed, script)
	o.Pods, o.Nodes, o.Replicas = []int{3, 5, 5}[seed%3], 0, []int{3, 5}[seed%2]
	o.Faults, o.Rare, o.Steps, o.Clients, o.Balance = true, 12, 0, 2, false
	return o
}

// TestSimulatedJoins bootstraps, grows and repairs clusters with nothing but --join.
func TestSimulatedJoins(t *testing.T) {
	var replaced atomic.Int64
	_, whole := simulate(t, func(seed uint64) Options {
		return podOptions(seed, func(w *world) error {
			defer func() { replaced.Add(int64(w.pods.replaced)) }()
			if err := w.pods.run(podTime); err != nil {
				return err
			}
			return w.pods.finish()
		})
	}, podSeeds, podSeedsUnderRace)
	if t.Logf("%d replacements", replaced.Load()); whole && replaced.Load() == 0 {
		t.Error("no member was replaced")
	}
}

// loseDisks loses any disks but the last, and returns what the checkers find.
func loseDisks(seed uint64, plant Plant) error {
	opt := podOptions(seed, nil)
	opt.Plant = plant
	w, err := newWorld(opt)
	if err != nil {
		return err
	}
	w.pods.reckless, w.pods.losses = true, 6
	return errors.Join(w.pods.run(podTime), w.close())
}

func TestLostMajorityFoundsNoSecondCluster(t *testing.T) {
	for seed := range number(t, "HAWSER_SIM_SEEDS", podSeeds/2) {
		if err := loseDisks(seed, NoPlant); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
	}
}

func TestSecondClusterIsFound(t *testing.T) {
	const seeds = 30
	for seed := range uint64(seeds) {
		if err := loseDisks(seed, SilenceMeansNoCluster); err != nil {
			if t.Logf("seed %d: %.200v", seed, err); strings.Contains(err.Error(), "a second cluster") {
				return
			}
		}
	}
	t.Fatalf("no second cluster in %d seeds", seeds)
}
