package simulation

import (
	"slices"
	"testing"
)

// Features that the rules allow together must meet, or their interplay is never tested.
func TestCompatibleFeaturesMeet(t *testing.T) {
	const seeds = 10_000
	drawn, met := map[string]int{}, map[Pair]bool{}
	for seed := range uint64(seeds) {
		features, err := Case{Seed: seed}.Features()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range features {
			drawn[string(f)]++
		}
		for _, p := range FeaturePairs(features) {
			met[p] = true
		}
	}
	allowed := Pairs()
	for _, p := range FeaturePairs(Features()) {
		likely := drawn[p.First]*drawn[p.Second] >= 30*seeds
		if may := slices.Contains(allowed, p); met[p] && !may || !met[p] && may && likely {
			t.Errorf("%v: met in a seed: %v; allowed by the rules: %v", p, met[p], may)
		}
	}
}

// A fault that needs a feature on a certain layout is never found if the feature brings another layout with it.
func TestFeaturesDoNotChangeTheLayout(t *testing.T) {
	isLayout := func(f Feature) bool { return ruleOf(f).layout }
	others := slices.DeleteFunc(Features(), isLayout)
	for seed := range uint64(1000) {
		drawn, _ := Case{Seed: seed}.Features()
		alone, _ := Case{Seed: seed, Without: others}.Features()
		if layout := slices.DeleteFunc(drawn, func(f Feature) bool { return !isLayout(f) }); !slices.Equal(layout, alone) {
			t.Fatalf("seed %d has the layout %v, and without its other features %v", seed, layout, alone)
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
		{With: []Feature{zoneLoss}, Without: []Feature{manyNodes}},
	} {
		if _, err := c.Options(); err == nil {
			t.Errorf("%s is accepted", c.Command())
		}
	}
}
