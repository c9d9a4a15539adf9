package mvcc

import (
	"math/rand/v2"
	"os"
	"testing"

	"github.com/hawser-kv/hawser/internal/scratch"
)

func TestHashWithASorterNeedsOneWalk(t *testing.T) {
	working := func() (scratch.RunFile, error) { return os.CreateTemp(t.TempDir(), "") }
	failing := func() (scratch.RunFile, error) { return nil, os.ErrPermission }
	for _, c := range []struct {
		versions, sortedWalk, minWalks, maxWalks int
		live                                     bool
		create                                   func() (scratch.RunFile, error)
	}{
		{2000, 1, 1, 1, true, working},
		{20_000, 1, 1, 1, true, working},
		{20_000, 1, 1, 1, false, working},
		{20_000, 2, 2, 2, true, working},
		{20_000, 1, 15, 32, true, failing},
	} {
		rng := rand.New(rand.NewPCG(5, 5))
		entries := make([]HashEntry, c.versions)
		want := NewHasher(0).Sum()
		for i := range entries {
			e := HashEntry{Revision: int64(i / 300), Sub: uint32(i), CRC: rng.Uint32(), Len: rng.Uint32N(2000), Live: c.live && i == 17, OnlyIfEmpty: i%4 == 0}
			if !e.OnlyIfEmpty || !c.live {
				want = crcMultiply(crcShift(e.Len), want) ^ e.CRC
			}
			entries[i] = e
		}
		sorter := scratch.NewSorterWith(c.create, 64<<10)
		h, walks := NewHasher(1000), 0
		for more := true; more; more = h.EndWalk() {
			walks++
			if walks == c.sortedWalk {
				h.Sorter = sorter
			}
			for _, i := range rng.Perm(c.versions) {
				h.Add(entries[i])
			}
		}
		if err := sorter.Close(); err != nil || h.Sum() != want || walks < c.minWalks || walks > c.maxWalks {
			t.Errorf("%+v: %08x after %d walks, want %08x; error %v", c, h.Sum(), walks, want, err)
		}
	}
}
