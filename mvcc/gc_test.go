package mvcc

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// allKeys are the boundaries that the tests use, and keys between them.
var allKeys = [][]byte{{}, {0}, []byte("a"), []byte("a\x00"), []byte("ab"), []byte("b"), []byte("c"), []byte("cc"), {0xff}}

// gcModel has the revision of each of allKeys.
type gcModel [9]int64

// drawSpan returns the span from key i to key j, which may be the end of the keyspace.
func drawSpan(rng *rand.Rand) (i, j int, start, end []byte) {
	i = rng.IntN(len(allKeys))
	if j = i + 1 + rng.IntN(len(allKeys)-i); j < len(allKeys) {
		end = allKeys[j]
	}
	return i, j, allKeys[i], end
}

func draw(rng *rand.Rand, depth int) (t Thresholds, m gcModel) {
	if depth == 0 {
		i, j, start, end := drawSpan(rng)
		inside, outside := rng.Int64N(5), rng.Int64N(5)
		for k := range m {
			if m[k] = outside; i <= k && k < j {
				m[k] = inside
			}
		}
		return ThresholdsWithin(start, end, inside, outside), m
	}
	a, x := draw(rng, depth-1)
	b, y := draw(rng, depth-1)
	highest := rng.IntN(2) == 0
	for k := range m {
		if m[k] = min(x[k], y[k]); highest {
			m[k] = max(x[k], y[k])
		}
	}
	if highest {
		return MaxThresholds(a, b), m
	}
	return MinThresholds(a, b), m
}

func TestThresholdsEqualAList(t *testing.T) {
	for seed := range uint64(2000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		got, want := draw(rng, rng.IntN(4))
		other, otherModel := draw(rng, rng.IntN(3))
		decoded, err := DecodeThresholds(got.Encode())
		if err != nil || decoded.String() != got.String() {
			t.Fatalf("seed %d: %v is decoded as %v, %v", seed, got, decoded, err)
		}
		exceeds := false
		for k, key := range allKeys {
			if got.At(key) != want[k] || got.HidesKey(2, key) != (2 < want[k]) {
				t.Fatalf("seed %d: %v at %q, want %v", seed, got, key, want)
			}
			exceeds = exceeds || want[k] > otherModel[k]
		}
		if got.Exceeds(other) != exceeds {
			t.Fatalf("seed %d: %v exceeds %v is not %t", seed, got, other, exceeds)
		}
		i, j, start, end := drawSpan(rng)
		lowest, highest := slices.Min(want[i:j]), slices.Max(want[i:j])
		if got.Lowest(start, end) != lowest || got.Highest(start, end) != highest || got.Hides(2, start, end) != (2 < highest) {
			t.Fatalf("seed %d: %v in [%q, %q), want %d to %d", seed, got, start, end, lowest, highest)
		}
		parts := slices.Collect(got.Spans(start, end))
		if len(parts) != len(slices.Compact(slices.Clone(want[i:j]))) || !bytes.Equal(parts[0].Start, start) || !bytes.Equal(parts[len(parts)-1].End, end) {
			t.Fatalf("seed %d: %v in [%q, %q) has the parts %v", seed, got, start, end, parts)
		}
	}
}

func TestStoredThresholdsAreLoaded(t *testing.T) {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		want, _ := draw(rng, rng.IntN(4))
		base := rng.Int64N(want.Lowest(nil, nil) + 1)
		b := db.NewBatch()
		if err := errors.Join(StageThresholds(b, db, want, base), b.Commit(pebble.NoSync), b.Close()); err != nil {
			t.Fatal(err)
		}
		got, err := ThresholdsIn(db)
		gotBase, baseErr := ForgottenIn(db)
		if err != nil || baseErr != nil || got.String() != want.String() || gotBase != base {
			t.Fatalf("seed %d: loaded %v above %d (%v, %v), want %v above %d", seed, got, gotBase, err, baseErr, want, base)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(ThresholdsWithin([]byte("a"), []byte("b"), 7, 3).Encode())
	f.Add([]byte{1, 'a', 3})
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = decodeSpanRow(data, data)
		got, err := DecodeThresholds(data)
		if err != nil {
			return
		}
		if again, err := DecodeThresholds(got.Encode()); err != nil || again.String() != got.String() || got.At(data) < 0 {
			t.Fatalf("%x gives %v, and then %v, %v", data, got, again, err)
		}
	})
}
