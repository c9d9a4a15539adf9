package simulation

import (
	"slices"
	"testing"
)

// Features that the rules allow together must meet, or their interplay is never tested.
func TestCompatibleFeaturesMeet(t *testing.T) {
	met := map[[2]Feature]bool{}
	for seed := range uint64(9000) {
		features, err := Case{Seed: seed}.Features()
		if err != nil {
			t.Fatal(err)
		}
		for i, a := range features {
			for _, b := range features[i:] {
				met[[2]Feature{a, b}] = true
			}
		}
	}
	for i, a := range Features() {
		for _, b := range Features()[i:] {
			_, err := Case{With: []Feature{a, b}, Only: true}.Features()
			if rare := ruleOf(a).percent*ruleOf(b).percent < 50; met[[2]Feature{a, b}] != (err == nil) && (err != nil || !rare) {
				t.Errorf("%s and %s: met in a seed: %v; the rules say: %v", a, b, met[[2]Feature{a, b}], err)
			}
		}
	}
}

// Only these have fast ranges and fences, and they are what most users run.
func TestAQuarterOfTheClustersHaveNoSpareNodes(t *testing.T) {
	const seeds = 2000
	small := 0
	for seed := range uint64(seeds) {
		features, _ := Case{Seed: seed}.Features()
		if !slices.Contains(features, spareNodes) && !slices.Contains(features, singleNode) {
			small++
		}
	}
	if small < seeds/4 {
		t.Errorf("%d of %d seeds draw a cluster without spare nodes", small, seeds)
	}
	t.Log(small, "of", seeds)
}

// Shrinking starts from the list of a seed's features, which must give the same world.
func TestListedFeaturesGiveTheSameWorld(t *testing.T) {
	for seed := range uint64(200) {
		drawn, _ := Case{Seed: seed}.Features()
		if listed, err := (Case{Seed: seed, With: drawn, Only: true}).Features(); err != nil || !slices.Equal(drawn, listed) {
			t.Fatalf("seed %d draws %v, and gives %v, %v", seed, drawn, listed, err)
		}
	}
}

func TestContradictoryCasesAreRejected(t *testing.T) {
	for _, c := range []Case{
		{With: []Feature{"typo"}},
		{Without: []Feature{"typo"}},
		{With: []Feature{singleNode, proxies}},
		{With: []Feature{upgrade}, Without: []Feature{oldVersion}},
	} {
		if _, err := c.Options(); err == nil {
			t.Errorf("%s is accepted", c.Command())
		}
	}
}
