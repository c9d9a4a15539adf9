package clock

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

const firstMarkMs = 1_800_000_000_000

// A cluster writes in bursts, and is observed every 100 ms.
func TestMarksBoundTheTruthToASecond(t *testing.T) {
	for seed := range uint64(3) {
		random := rand.New(rand.NewPCG(seed, 0))
		var marks, truth Marks
		var sampler Sampler
		rows, revision, busy := map[Mark]bool{}, int64(1), true
		now := int64(firstMarkMs)
		for ; now < firstMarkMs+90*minuteMs; now += 100 {
			if random.IntN(50) == 0 {
				busy = !busy
			}
			if busy {
				revision += random.Int64N(3)
			}
			truth = append(truth, Mark{now, revision})
			if sampler.Observe(Mark{now, revision}); sampler.Due(now) {
				for _, m := range sampler.Take(now) {
					marks.Add(m, func(old Mark) { delete(rows, old) })
					rows[m] = true
				}
			}
		}
		if stored := UnionOfMarks(slices.Collect(maps.Keys(rows))); !slices.Equal(stored, marks) {
			t.Fatalf("seed %d: %d marks, but %d were not reported as dropped", seed, len(marks), len(stored))
		}
		for i, m := range truth[:len(truth)-20] {
			if earliest, latest := marks.RevisionAt(m.UnixMs); earliest > m.Revision || latest != 0 && latest < m.Revision {
				t.Fatalf("seed %d: %v is not between %d and %d", seed, m, earliest, latest)
			}
			if i == 0 || truth[i-1].Revision == m.Revision {
				continue
			}
			limit := int64(secondMs + 100)
			if now-m.UnixMs > hourMs-2*secondMs {
				limit = minuteMs + secondMs
			}
			if after, by := marks.DateOf(m.Revision); after >= m.UnixMs || by < m.UnixMs || by-after > limit {
				t.Fatalf("seed %d: %v is dated from %d to %d", seed, m, after, by)
			}
		}
	}
}

func TestIdleSamplerStoresNothing(t *testing.T) {
	var sampler Sampler
	sampler.Observe(Mark{firstMarkMs, 7})
	if got := sampler.Take(firstMarkMs); !slices.Equal(got, Marks{{firstMarkMs, 7}}) {
		t.Fatalf("the first observation gives %v", got)
	}
	for now := int64(firstMarkMs); now < firstMarkMs+hourMs; now += 100 {
		if sampler.Observe(Mark{now, 7}); sampler.Due(now) {
			t.Fatalf("due at %d", now)
		}
	}
	sampler.Observe(Mark{firstMarkMs + hourMs, 8})
	if got, want := sampler.Take(firstMarkMs+hourMs), (Marks{{firstMarkMs + hourMs - 100, 7}, {firstMarkMs + hourMs, 8}}); !slices.Equal(got, want) {
		t.Errorf("the first write after an hour gives %v, want %v", got, want)
	}
}

func TestSpaceIsBounded(t *testing.T) {
	var marks Marks
	for i := range int64(maxMarks + 10) {
		if m := (Mark{firstMarkMs + i*dayMs, i + 1}); i < maxMarks {
			marks = append(marks, m)
		} else {
			marks.Add(m, func(Mark) {})
		}
	}
	if len(marks) != maxMarks || marks[0].Revision != 11 {
		t.Errorf("%d marks, the first %v", len(marks), marks[0])
	}
	marks = nil
	for i := range int64(40 * 24 * 6) {
		marks.Add(Mark{firstMarkMs + i*10*minuteMs, i + 1}, func(Mark) {})
	}
	if most := 24*6 + 2*29*24 + 2*11 + 4; len(marks) > most || marks[0].Revision != 1 {
		t.Errorf("forty days take %d marks, want at most %d; the first is %v", len(marks), most, marks[0])
	}
}

func TestNewMarkOverridesWhatContradictsIt(t *testing.T) {
	for _, c := range []struct {
		add  Mark
		want Marks
	}{
		{Mark{15, 9}, Marks{{10, 1}, {15, 9}}},          // The clock was set back.
		{Mark{40, 4}, Marks{{10, 1}, {20, 3}, {40, 4}}}, // The revision has fallen.
		{Mark{30, 6}, Marks{{10, 1}, {20, 3}, {30, 6}}},
	} {
		marks := Marks{{10, 1}, {20, 3}, {30, 5}}
		if marks.Add(c.add, func(Mark) {}); !slices.Equal(marks, c.want) {
			t.Errorf("adding %v gives %v, want %v", c.add, marks, c.want)
		}
	}
	if got, want := UnionOfMarks([]Mark{{30, 5}, {10, 1}, {31, 4}, {10, 1}, {20, 1}}), (Marks{{10, 1}, {20, 1}, {30, 5}}); !slices.Equal(got, want) {
		t.Errorf("the union is %v, want %v", got, want)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(Marks{{firstMarkMs, 1}, {firstMarkMs + 5, 1}, {firstMarkMs + 9, 70}}.Encode())
	f.Add(Marks{{firstMarkMs, 2}, {firstMarkMs + 5, 1}}.Encode())
	f.Add([]byte{0x80})
	f.Fuzz(func(t *testing.T, encoded []byte) {
		marks, err := DecodeMarks(encoded)
		if err != nil {
			return
		}
		if again, err := DecodeMarks(marks.Encode()); err != nil || !slices.Equal(again, marks) || !slices.Equal(UnionOfMarks(again), marks) {
			t.Errorf("%v is out of order, or decodes as %v, %v", marks, again, err)
		}
	})
}
