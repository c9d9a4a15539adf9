package mvcc

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

// hashedHistory is a history whose compactions are hashed.
type hashedHistory struct {
	*history
	hashes *CompactionHashes
	whole  bool
}

func newHashedHistory(t *testing.T) *hashedHistory {
	h := &hashedHistory{history: newHistory(t), whole: true}
	h.hashes = &h.s.CompactionHashes
	h.hashes.Observe(-1)
	return h
}

func (h *hashedHistory) step(rev int64) (more bool) {
	return h.hashes.Step(rev, func() bool { return h.whole }, func() Sorter { return nil })
}

// removeUpTo does what a compactor does, and returns the number of hashing steps.
func (h *hashedHistory) removeUpTo(rev int64) (steps int) {
	h.t.Helper()
	for steps = 1; h.step(rev); steps++ {
	}
	err := h.s.SetForgotten(rev)
	for done := false; !done && err == nil; {
		done, err = h.s.CompactStep(1000)
	}
	if err != nil {
		h.t.Fatal(err)
	}
	return steps
}

func (h *hashedHistory) hashNow(rev, compacted int64) CompactionHash {
	h.t.Helper()
	sum := NewHasher(0)
	for more := true; more; more = sum.EndWalk() {
		if err := h.s.HashVersions(nil, nil, rev, compacted, sum); err != nil {
			h.t.Fatal(err)
		}
	}
	return CompactionHash{Hash: sum.Sum(), Revision: rev, Previous: compacted}
}

func (h *hashedHistory) wantHash(want CompactionHash) {
	h.t.Helper()
	if got, pending := h.hashes.Get(want.Revision); got == nil || *got != want {
		h.t.Errorf("got %+v (pending: %t), want %+v", got, pending, want)
	}
}

func (h *hashedHistory) wantNoHash(rev int64) {
	h.t.Helper()
	if got, pending := h.hashes.Get(rev); got != nil || pending {
		h.t.Errorf("revision %d: got %+v (pending: %t), want none", rev, got, pending)
	}
}

func TestCompactionHashIsEtcds(t *testing.T) {
	h := newHashedHistory(t)
	h.put("a", "1")
	h.put("a", "2")
	h.delete("a", "")
	h.put("a", "3")
	h.hashes.Observe(4)
	if _, pending := h.hashes.Get(4); !pending {
		t.Error("the hash is not pending")
	}
	h.removeUpTo(4)
	h.wantHash(CompactionHash{Hash: 1363947557, Revision: 4, Previous: -1}) // from etcd 3.7.3
}

func TestLastTenCompactionsAreHashedEvenIfRemovedTogether(t *testing.T) {
	h := newHashedHistory(t)
	var want []CompactionHash
	compacted := int64(-1)
	for i := range 25 {
		h.put(fmt.Sprint(i%3), "v")
		h.put(fmt.Sprint(i%4), "w")
		want = append(want, h.hashNow(h.rev, compacted))
		compacted = h.rev
		h.hashes.Observe(compacted)
		if i == 17 || i == 24 {
			h.removeUpTo(compacted)
		}
	}
	h.wantNoHash(want[14].Revision)
	for _, w := range want[15:] {
		h.wantHash(w)
	}
}

func TestCompactionHashTakesBoundedSteps(t *testing.T) {
	h := newHashedHistory(t)
	effects := make([]Effect, 0, 2*compactionHashStep+1)
	for i := range cap(effects) {
		result, err := Evaluate(h.s.Latest(), &Request{Put: opPut(fmt.Sprintf("%05d", i)).GetRequestPut()}, h.env)
		if err != nil {
			t.Fatal(err)
		}
		result.Effects[0].Sub = uint32(i)
		effects = append(effects, result.Effects[0])
	}
	h.apply(2, effects)
	want := h.hashNow(2, -1)
	h.hashes.Observe(2)
	if steps := h.removeUpTo(2); steps != 3 {
		t.Errorf("%d steps, want 3", steps)
	}
	h.wantHash(want)

	// A snapshot that arrives between two steps voids the walk.
	h.rev = 2
	h.put("a", "v")
	h.hashes.Observe(3)
	h.step(3)
	b := h.s.db.NewBatch()
	r := h.s.Replace([]byte("x"), []byte("y"), 0)
	if err := errors.Join(r.Begin(b), b.Commit(pebble.NoSync), r.Finish()); err != nil {
		t.Fatal(err)
	}
	h.removeUpTo(3)
	h.wantNoHash(3)
}

func TestCompactionsThatAreNotHashed(t *testing.T) {
	h := newHashedHistory(t)
	h.put("a", "1")
	h.put("a", "2")
	h.hashes = &CompactionHashes{store: h.s}
	h.hashes.Observe(2) // before this process started
	h.removeUpTo(2)
	h.wantNoHash(2)

	h.whole = false
	h.hashes.Observe(3)
	h.removeUpTo(3)
	h.wantNoHash(3)
}

// The hash of a compaction at 0 hides the current one from HashKV, so it must not stay forever.
func TestCompactionsWithoutAHashCountAmongTheLastTen(t *testing.T) {
	h := newHashedHistory(t)
	first := h.hashNow(0, -1)
	h.hashes.Observe(0)
	h.whole = false
	for range keptCompactionHashes {
		h.wantHash(first)
		h.put("a", "v")
		h.hashes.Observe(h.rev)
		h.removeUpTo(h.rev)
	}
	h.wantNoHash(0)
}
