package simulation

import (
	"math/rand/v2"
	"testing"
)

const (
	memberSeeds          = 40
	memberSeedsUnderRace = 4
	memberSteps          = 12_000
)

// memberOptions are those of a cluster, with one to five founders and an operator.
func memberOptions(seed uint64) Options {
	draw := rand.New(rand.NewPCG(seed, 0x6d656d62)).IntN
	o := clusterOptions(seed)
	o.Steps, o.MemberChanges, o.Wipes = memberSteps, 8, false
	o.Nodes, o.Replicas = []int{1, 2, 3, 3, 5}[draw(5)], []int{0, 3}[draw(2)]
	return o
}

// TestSimulatedMemberChanges grows and shrinks clusters under all other faults.
func TestSimulatedMemberChanges(t *testing.T) {
	s, whole := simulate(t, withProxies(memberOptions), memberSeeds, memberSeedsUnderRace)
	if whole && (s.Promoted == 0 || s.Added == s.Promoted || s.Lost == 0 || s.Removed == s.Lost) {
		t.Error("some kind of change never happened")
	}
}
