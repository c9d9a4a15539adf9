package mvcc

import (
	"fmt"
	"testing"
)

func TestCompactionStepsFollowTheGarbage(t *testing.T) {
	const created, updated, limit = 6800, 400, 200
	h := newCompactionTest(t, 0)
	var creations, updates []Effect
	for i := range uint32(created) {
		key := fmt.Appendf(nil, "k%04d", i)
		creations = append(creations, Effect{Key: key, Sub: i, Version: 1})
		if i < updated {
			updates = append(updates, Effect{Key: key, Sub: i, Version: 2, CreateRevision: 2, Prior: Place{2, i}})
		}
	}
	h.rev = 3
	h.apply([]appliedWrite{{2, creations}, {3, updates}})
	if err := h.s.SetForgotten(h.rev); err != nil {
		t.Fatal(err)
	}
	steps := 0
	for done := false; !done; steps++ {
		before := h.s.Removed()
		var err error
		if done, err = h.s.CompactStep(limit); err != nil {
			t.Fatal(err)
		}
		if n := h.s.Removed() - before; n > limit {
			t.Fatalf("a step removed %d versions, want at most %d", n, limit)
		}
	}
	// Four for the updated keys, and two for all others.
	if steps != 6 {
		t.Errorf("%d steps, want 6", steps)
	}
	if n := h.s.Removed(); n != updated {
		t.Errorf("%d versions removed, want %d", n, updated)
	}
}
