package integrity

import "testing"

func TestAClosedHasherServesNoPeer(t *testing.T) {
	var h Hasher
	served := 0
	call := func() error {
		if served++; h.calls.TryLock() {
			t.Fatal("Close would not wait for this call")
		}
		return nil
	}
	before := h.Serve(call)
	h.Close()
	if after := h.Serve(call); before != nil || after == nil || served != 1 {
		t.Errorf("served %d calls; errors %v and %v", served, before, after)
	}
}
