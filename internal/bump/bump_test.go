package bump

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/internal/clock"
)

const (
	luaLimit = 100_000_000_000_000
	hourMs   = dayMs / 24
	yearMs   = 365 * dayMs
)

var birth = time.Date(2027, 1, 9, 12, 0, 0, 0, time.UTC).UnixMilli()

func TestRevisionsStayExactInLua(t *testing.T) {
	// The second is a cluster that release 0.9.0 has restored.
	for _, first := range []int64{1, 95_400_000_000_000} {
		dates := clock.Marks{{UnixMs: birth, Revision: first}}
		for year := int64(1); year <= 30; year++ {
			now := birth + year*yearMs
			seen := dates[0].Revision + 1_000_000_000
			dates = append(dates, clock.Mark{UnixMs: now - hourMs, Revision: seen})
			got := Revision(seen, dates, now)
			if got <= seen || got >= luaLimit {
				t.Fatalf("a yearly restore of revision %d begins at %d in year %d", seen, got, year)
			}
			dates = clock.Marks{{UnixMs: now, Revision: got}}
		}
	}
	for _, m := range []clock.Mark{{UnixMs: birth, Revision: 7}, {UnixMs: 1, Revision: 7}, {UnixMs: birth, Revision: 95_400_000_000_000}} {
		if got := Line(m, birth+70*yearMs); got >= luaLimit {
			t.Errorf("after 70 years, %v gives %d", m, got)
		}
	}
}

// Clusters write at any rate up to the allowance, are copied, and are restored from any copy of any predecessor.
func TestEachBumpIsAboveAllThatWasUsed(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		now, used := birth, int64(1)
		dates := clock.Marks{{UnixMs: now, Revision: used}}
		copies := []clock.Marks{slices.Clone(dates)}
		for range 50 {
			elapsed := 1 + rng.Int64N([]int64{10, hourMs, 90 * dayMs}[rng.IntN(3)])
			now += elapsed
			if rng.IntN(3) > 0 {
				used += rng.Int64N(elapsed*fastPerMs + 1)
				dates = append(dates, clock.Mark{UnixMs: now, Revision: used})
				copies = append(copies, slices.Clone(dates))
				continue
			}
			from := copies[rng.IntN(len(copies))]
			got := Revision(from[len(from)-1].Revision, Basis(slices.Clone(from)), now)
			if got <= used {
				t.Fatalf("seed %d: a restore of %v begins at %d, and %d was used", seed, from, got, used)
			}
			used = got
			dates = clock.Marks{{UnixMs: now, Revision: got}}
		}
	}
}

func TestContradictedDateIsNotBelieved(t *testing.T) {
	ahead := clock.Marks{{UnixMs: birth + hourMs, Revision: 5_000_000_000}}
	for _, dates := range []clock.Marks{ahead, nil} {
		for _, now := range []int64{0, birth - yearMs, birth, birth + hourMs} {
			first, second := Revision(5_000_000_000, dates, now), Revision(5_000_000_000, dates, now+1000)
			if first < 5_000_000_000+dayMs*fastPerMs || second <= first && now < birth+hourMs {
				t.Errorf("at %d, restores of %v begin at %d and %d", now, dates, first, second)
			}
		}
	}
}

func TestBasisGivesWhatAllMarksGive(t *testing.T) {
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var marks []clock.Mark
		for range 1 + rng.IntN(20) {
			around := []int64{1, Least, knee - 2*leastRoom, knee}[rng.IntN(4)]
			marks = append(marks, clock.Mark{UnixMs: birth + rng.Int64N(100)*dayMs, Revision: around + rng.Int64N(2*leastRoom)})
		}
		now := birth + 100*dayMs + rng.Int64N([]int64{hourMs, 40 * yearMs}[rng.IntN(2)])
		var want int64
		for _, m := range marks {
			want = max(want, Line(m, now))
		}
		basis, err := clock.DecodeMarks(Basis(marks).Encode())
		if got := Revision(1, basis, now); err != nil || got != want {
			t.Fatalf("seed %d: %v gives %d, want %d (%v)", seed, basis, got, want, err)
		}
	}
}

func TestOnlyABumpedClusterRejectsAFarRevision(t *testing.T) {
	for _, c := range []struct {
		revision, current, compacted int64
		lost                         bool
	}{
		{1 << 62, 100, -1, false},
		{1 << 62, 100, 50, false},
		{Least + maxLead, Least, Least, false},
		{Least + maxLead + 1, Least, Least, true},
	} {
		if got := IsOfLostHistory(c.revision, c.current, c.compacted); got != c.lost {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
