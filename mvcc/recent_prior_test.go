package mvcc

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

func TestPreviousValuesComeFromMemory(t *testing.T) {
	h := newHistory(t)
	for i := range 3 {
		h.put("k", fmt.Sprint(i))
	}
	lower, upper := VersionSpan(nil, nil)
	h.s.damaged.Store(true)
	must(t, h.s.db.DeleteRange(lower, upper, nil)) // the engine cannot answer
	for rev, want := range map[int64]string{2: "", 3: "0", 4: "1"} {
		if kv, err := h.s.PrevKV([]byte("k"), rev); err != nil || string(kv.GetValue()) != want {
			t.Errorf("before %d: %v, %v", rev, kv, err)
		}
	}
}

// A link is never followed into a chunk that was reused, or across a version that it skips.
func TestLinkedEntriesAreTheStateAtTheRevision(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	c := newRecent(recentShards << 10)
	written := map[string][]int64{}
	linked := 0
	for rev := int64(1); rev < 20_000; rev++ {
		key := fmt.Sprint("k", rng.IntN(100))
		var prior Place
		if all := written[key]; len(all) > 0 && rng.IntN(8) > 0 {
			prior.Revision = all[len(all)-1]
		}
		written[key] = append(written[key], rev)
		c.put(prior, []byte(key), rev, 0, fmt.Appendf(make([]byte, rng.IntN(60)), "%s@%d", key, rev))

		at, want := rev-rng.Int64N(600), int64(0)
		for _, r := range written[key] {
			if r <= at {
				want = r
			}
		}
		row, got, ok := c.get(nil, []byte(key), at)
		if suffix := fmt.Sprintf("%s@%d", key, want); ok && (got != want || string(row[len(row)-len(suffix):]) != suffix) {
			t.Fatalf("%s at %d: %q of revision %d, want %d", key, at, row, got, want)
		}
		if ok && got < rev {
			linked++
		}
	}
	if linked < 1000 {
		t.Errorf("only %d reads followed a link", linked)
	}
}
