package router

import (
	"errors"
	"testing"
)

func TestModestResponsesPassHugeOnes(t *testing.T) {
	const limit = 64 << 20
	r := NewResponsesWithReserve(limit)
	holder, waiter := r.newShare(), r.newShare()
	if err := holder.HoldEncoded(limit); err != nil {
		t.Fatal(err)
	}
	if err := waiter.HoldEncoded(limit); !errors.Is(err, ErrNoRoom) {
		t.Fatalf("a second huge response: %v", err)
	}
	served := false
	waiter.enqueue(false, func() { served = true })

	modest := 0
	for ; modest < 100 && r.newShare().HoldEncoded(1<<20) == nil; modest++ {
	}
	if held, _ := r.Held(); modest < 4 || held > limit+limit/8 {
		t.Errorf("%d modest responses passed, and %d bytes are held", modest, held)
	}
	if holder.Release(); !served {
		t.Error("modest responses starve a huge one")
	}
}
