package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

// fillSizes puts keys with values of the given sizes, a thousand in each revision,
// and flushes them if wanted.
func fillSizes(t *testing.T, s *Store, n int, key func(int) []byte, size func(int) int, flush bool) {
	t.Helper()
	rng := rand.NewChaCha8([32]byte{1})
	rev := int64(2)
	for i := 0; i < n; rev++ {
		var effs []Effect
		for ; i < n && len(effs) < 1000; i++ {
			value := make([]byte, size(i)) // random, so that the files are as large
			_, _ = rng.Read(value)         // never fails
			effs = append(effs, Effect{Key: key(i), Value: value, CreateRevision: rev, Version: 1, Sub: uint32(len(effs))})
		}
		b := s.db.NewBatch()
		if err := s.Apply(b, rev, effs); err != nil {
			t.Fatal(err)
		}
		if err := b.Commit(pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		for s.counts.index.NeedsMaintenance() {
			if err := s.counts.index.Maintain(s.counts.keys(), 100); err != nil {
				t.Fatal(err)
			}
		}
	}
	if flush {
		if err := s.db.Flush(); err != nil {
			t.Fatal(err)
		}
	}
}

// Sizes lead to where no key lives; live ones are on both sides all the same.
func TestHalfOfARangeThatIsMostlyDead(t *testing.T) {
	key := func(i int) []byte { return fmt.Appendf(nil, "%06d", i) }
	for name, alive := range map[string][]int{
		"at both ends":   {0, 19999},
		"at the begin":   {0, 1, 2, 3},
		"at the end":     {19996, 19997, 19998, 19999},
		"in the middle":  {5000, 5001},
		"here and there": {2000, 2100, 7000},
		"one":            {5000},
		"none":           nil,
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore(t)
			fillSizes(t, s, 20_000, key, func(int) int { return 100 }, true)
			live := make(map[int]bool)
			for _, i := range alive {
				live[i] = true
			}
			rev := int64(1000)
			var effs []Effect
			for i := range 20_000 {
				if !live[i] {
					effs = append(effs, Effect{Key: key(i), Tombstone: true, Sub: uint32(len(effs)), Prior: Place{Revision: int64(i/1000) + 2, Sub: uint32(i % 1000)}})
				}
			}
			b := s.db.NewBatch()
			if err := s.Apply(b, rev, effs); err != nil {
				t.Fatal(err)
			}
			if err := b.Commit(pebble.NoSync); err != nil {
				t.Fatal(err)
			}
			half, err := s.HalfKey(nil, nil, func() ([]byte, error) { return key(10_000), nil })
			if err != nil {
				t.Fatal(err)
			}
			if len(alive) < 2 {
				if half != nil {
					t.Errorf("boundary %q with %d live keys", half, len(alive))
				}
				return
			}
			left := 0
			for _, i := range alive {
				if bytes.Compare(key(i), half) < 0 {
					left++
				}
			}
			if half == nil || left == 0 || left == len(alive) {
				t.Errorf("%d of %d live keys are before %q", left, len(alive), half)
			}
		})
	}
}

func TestHalfOfALargeSpanIsItsEstimateIfThatDividesTheLiveKeys(t *testing.T) {
	key := func(i int) []byte { return fmt.Appendf(nil, "%06d", i) }
	s := newStore(t)
	fillSizes(t, s, halfRows+2, key, func(int) int { return 1 }, false)
	for _, c := range []struct{ estimate, want []byte }{{key(7), key(7)}, {key(halfRows + 2), key(halfRows/2 + 1)}, {nil, key(halfRows/2 + 1)}} {
		if got, err := s.HalfKey(nil, nil, func() ([]byte, error) { return c.estimate, nil }); err != nil || !bytes.Equal(got, c.want) {
			t.Errorf("with the estimate %q: %q, %v; want %q", c.estimate, got, err, c.want)
		}
	}
}
