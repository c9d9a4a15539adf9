package admission

import "testing"

func TestGreedyPrincipalsLeaveSlots(t *testing.T) {
	s := NewSlots(64)
	for i, want := range []int{32, 16, 8} {
		principal, got := string(rune('a'+i)), 0
		for s.Take(principal) {
			got++
		}
		if got != want {
			t.Errorf("%s got %d slots, want %d", principal, got, want)
		}
	}
	for range 32 {
		s.Give("a")
	}
	if !s.Take("b") || s.Taken() != 25 || len(s.held.held) != 2 {
		t.Errorf("after a has left, the slots are %v", s.held)
	}
}
