package snapshot

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
)

// deleteSpan applies a span deletion, and leaves it pending.
func (n *node) deleteSpan(group uint64, rev int64, start, end string) {
	count, err := n.store.Latest().Count([]byte(start), []byte(end))
	must(n.t, err)
	if count == 0 {
		n.apply(group, rev, nil)
		return
	}
	n.apply(group, rev, []mvcc.Effect{{Key: []byte(start), End: []byte(end), Count: count, Tombstone: true}})
}

func (n *node) materialise() {
	for n.store.Pending() > 0 {
		_, err := n.store.MaterialiseStep(10)
		must(n.t, err)
	}
}

// The receiver gets the rows that the sender has once it has finished its deletions. These
// overlap, are partly written, and have keys that were put or deleted again.
func TestSnapshotCompletesPendingDeletions(t *testing.T) {
	const last = 80
	pending := 0
	for seed := range uint64(8) {
		rng := rand.New(rand.NewPCG(seed, 1))
		key := func() string { return fmt.Sprintf("k%02d", rng.IntN(12)) }
		a, b := newNode(t, 1), newNode(t, 2)
		a.begin(descriptor(1, 1, "", "m"), 1)
		for rev := int64(2); rev <= last; rev++ {
			switch from, to := key(), key(); rng.IntN(8) {
			case 0:
				a.write(1, rev, del(from))
			case 1:
				a.deleteSpan(1, rev, min(from, to), max(from, to)+"x")
			default:
				a.write(1, rev, put(from, fmt.Sprint(rev), rng.Int64N(3)))
			}
			if rng.IntN(10) == 0 {
				_, err := a.store.MaterialiseStep(1)
				must(t, err)
			}
		}
		pending += a.store.PendingSpans()
		b.install(a, 1)
		a.materialise()
		same(t, a, b, 1, 2, last, 1, 2)
	}
	if pending < 16 {
		t.Errorf("only %d deletions were pending", pending)
	}
}

// A deletion from before a split covers both halves. Only the right one has to wait for it.
func TestPendingDeletionAcrossABoundary(t *testing.T) {
	a, b := newNode(t, 1), newNode(t, 2)
	a.begin(descriptor(1, 1, "", "m"), 1)
	a.begin(descriptor(2, 1, "m", ""), 1)
	a.write(1, 2, put("a", "v", 0))
	a.write(2, 3, put("z", "v", 0))
	a.deleteSpan(1, 4, "a", "zz")
	if _, err := NewSource(a.db, 2, a.message(2)); !errors.Is(err, ErrPending) {
		t.Errorf("a snapshot of the right half was taken: %v", err)
	}
	b.install(a, 1)
	a.materialise()
	same(t, a, b, 1, 2, 4)
}
