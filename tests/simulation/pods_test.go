package simulation

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// loseDisks loses any disks but the last for 30 s, and returns what the checkers find.
func loseDisks(seed uint64, plant Plant) error {
	opt := plain(seed, joins, crashes)
	opt.Plant, opt.Clients, opt.Rare, opt.Twin = plant, 2, 12, seed%4 == 2
	w, err := newWorld(opt)
	if err != nil {
		return err
	}
	w.pods.reckless, w.pods.losses = true, 6
	if err = w.pods.found(); err == nil {
		err = w.stepFor(30 * time.Second)
	}
	return errors.Join(err, w.close())
}

func TestLostMajorityFoundsNoSecondCluster(t *testing.T) {
	for seed := range number(t, "HAWSER_SIM_SEEDS", 5) {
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

// One of three members is cut off, and another finds a twin at its URL. The third loses its disk, at
// the worst moment if there is one: when the meta group has only two voters.
func TestQuorumSurvivesATwinAndALostDisk(t *testing.T) {
	t.Parallel()
	opt := Case{Seed: 1, Only: true, With: []Feature{joins}}.options()
	opt.Pods = seedPods
	opt.Faults = false
	w := quiet(t, opt)
	s := w.pods
	must(t, s.found())
	w.until(t, time.Minute, "three voters", s.complete)
	cutOff, survivor := s.all[0].node, s.all[2].node
	w.until(t, time.Minute, "the cluster version", func() bool { return survivor.core.Version.Current() == placementpb.MaxVersion })
	w.put(t, survivor, "a")

	w.cutFromMembers(cutOff)
	s.twin = &pod{set: s, url: s.all[0].url}
	s.twinStays = true
	s.twin.start()
	end := w.time.now + 10*electionTimeout
	w.until(t, time.Minute, "the twin's attempts", func() bool { return w.time.now >= end || len(survivor.core.Meta.Voters()) < seedPods })
	if reason := s.twin.candidate.Reason(); !strings.Contains(reason, "only 1 of the 2 voters") {
		t.Errorf("the twin says: %s", reason)
	}
	s.all[1].vacate()
	s.twinStays = false
	w.net.heal()
	w.until(t, time.Minute, "the replacement of the lost disk", s.complete)
	if res := w.ask(t, s.all[1].node, getOf("a")); len(res.Range.Kvs) != 1 {
		t.Errorf("the new member reads %v", res.Range)
	}
}
