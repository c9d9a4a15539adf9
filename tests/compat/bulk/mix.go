package bulk

import (
	"cmp"
	"math/rand/v2"
)

// Options select a run. The seed decides the fields that are zero.
type Options struct {
	Seed uint64
	// Keys is the number of live keys that the store reaches.
	Keys    int
	Members int
	// Repeats is the most times that an action is performed once the store has its size.
	Repeats int
	// Tenant compares a tenant, beside neighbours that write and compact.
	Tenant bool
}

// mix is what a seed decides for a whole run.
type mix struct {
	Options
	// Aim is the percentage of spans that lie at the keys just written.
	Aim int
	// ReadEvery is the mean number of keys that a fill writes between two reads.
	ReadEvery int
	// NewTables is the percentage of growth that starts a table.
	NewTables int
	// Orders repeats each order of fills by its weight.
	Orders []order
}

func drawMix(rng *rand.Rand, opt Options) mix {
	opt.Keys = cmp.Or(opt.Keys, between(rng, 100_000, 150_000))
	// Consecutive seeds alternate, so any two cover both.
	opt.Members = cmp.Or(opt.Members, 1+2*int(opt.Seed%2))
	opt.Repeats = cmp.Or(opt.Repeats, between(rng, 2, 6))
	return mix{
		Options: opt, Aim: between(rng, 50, 90), ReadEvery: oneOf(rng, 250, 500, 1000),
		NewTables: oneOf(rng, 10, 25, 50), Orders: weighted(rng, 3, ascending, descending, shuffled),
	}
}

// weighted repeats each choice between once and most times, and shuffles the result.
func weighted[T any](rng *rand.Rand, most int, choices ...T) []T {
	var all []T
	for _, choice := range choices {
		for range between(rng, 1, most) {
			all = append(all, choice)
		}
	}
	shuffle(rng, all)
	return all
}

func shuffle[T any](rng *rand.Rand, s []T) {
	rng.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
}

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// between includes both bounds.
func between(rng *rand.Rand, lo, hi int) int { return lo + rng.IntN(hi-lo+1) }

func (r *run) chance(percent int) bool { return r.rng.IntN(100) < percent }
