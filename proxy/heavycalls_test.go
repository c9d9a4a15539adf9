package proxy

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestHeavyCallsRestOnlyBesideAnotherTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h heavyCalls
		advance := func(d time.Duration) { <-time.After(d) } // the bubble's clock
		enter := func(tenant uint64, kind heavyKind, wait time.Duration) (leave func()) {
			t.Helper()
			began := time.Now()
			leave, err := h.enter(t.Context(), tenant, kind, nil)
			if waited := time.Since(began); err != nil || waited != wait {
				t.Fatalf("waited for %v, want %v: %v", waited, wait, err)
			}
			return leave
		}
		enter(1, largeWrite, 0)
		enter(1, largeWrite, 0)

		enter(2, largeWrite, 0)
		leave := enter(1, largeWrite, 0)
		enter(1, leaseList, 0)
		enter(0, largeWrite, 0)
		enter(0, largeWrite, 0)
		advance(time.Millisecond)
		leave()
		enter(1, largeWrite, restFactor*time.Millisecond) // it never ends
		enter(1, largeWrite, longestTurn)

		advance(sharedFor)
		enter(1, largeWrite, 0)
		enter(1, largeWrite, 0)
		if synctest.Wait(); len(h.turns[largeWrite].lines) != 0 {
			t.Errorf("tenants are still in line: %v", h.turns[largeWrite].lines)
		}
	})
}
