package leaders

import (
	"slices"
	"testing"
)

// A node without room gives a range to another that answers and has room. If that one
// cannot take it yet, the next look tries the next. Preferred ones come first.
func TestTakersHaveTurns(t *testing.T) {
	for _, tc := range []struct {
		name string
		edit func(*fixture)
		want []uint64
	}{
		{"no rules", func(*fixture) {}, []uint64{2, 5, 2}},
		{"one is preferred", func(f *fixture) { f.lead("", "5") }, []uint64{5, 5, 2}},
		{"the preferred one is unfit", func(f *fixture) { f.lead("", "4") }, []uint64{2, 5, 2}},
		{"the preferred one lags", func(f *fixture) { f.lead("", "5"); f.loads[5].CatchingUp = true }, []uint64{2, 5, 2}},
		{"nobody has room", func(f *fixture) { f.loads[2].Leaving, f.loads[5].Leaving = true, true }, []uint64{0, 0, 0}},
	} {
		f := newFixture(5)
		f.addRange(2, "a", 1, 1, 2, 3, 4, 5)
		f.loads[1].Leaving, f.loads[4].Leaving = true, true
		delete(f.loads, 3)
		tc.edit(f)
		var got []uint64
		for offers := range uint64(3) {
			got = append(got, f.takerOf(2, f.loads, offers))
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: %v, want %v", tc.name, got, tc.want)
		}
	}
}
