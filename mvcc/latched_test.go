package mvcc

import (
	"fmt"
	"testing"
)

func TestLatchedViewGetsWhatTheEngineHas(t *testing.T) {
	h := newHistory(t)
	h.each(0, 8, Effect{Version: 1})
	h.s.ReleaseMemory()
	h.each(8, 16, Effect{Version: 1})
	h.each(8, 10, Effect{Tombstone: true})
	h.rev++
	h.apply(h.rev, []Effect{{Key: []byte("k00010"), End: []byte("k00012"), Tombstone: true, Count: 2}})
	plain, latched := h.view(latestRevision), h.view(latestRevision)
	latched.Latched()
	live := 0
	for i := range 17 {
		key := fmt.Appendf(nil, "k%05d", i)
		want, wantErr := plain.Get(key)
		if got, err := latched.Get(key); err != nil || wantErr != nil || !equalKeyValues(got, want, false) {
			t.Errorf("%s: %v, %v; the engine has %v, %v", key, got, err, want, wantErr)
		}
		if want != nil {
			live++
		}
		latched.verifyLatched(key)
	}
	if offered := h.s.recent.has([]byte("k00000"), withValue); live != 12 || offered {
		t.Errorf("%d live keys, want 12; a version was cached: %v", live, offered)
	}
}
