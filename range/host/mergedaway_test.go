package host

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

func TestMergedAwayReplicaWaitsForItsHeir(t *testing.T) {
	for _, at := range []string{"m", "t"} {
		c := connect(newReceiver(t, descriptor(2, "m", "")))
		c.cut(listing(atEpoch(descriptor(1, "", at), 3), 0, 5), atEpoch(descriptor(3, at, ""), 3))
		c.wantReplicas(2)
		if !slices.Equal(c.withdrawn, []uint64{3}) {
			t.Errorf("split at %q: withdrawn %v", at, c.withdrawn)
		}
		c.withData = []uint64{1, 3}
		c.pass(2 * eraseRetryTicks)
		c.wantReplicas()
	}
}

func TestMergedPairThatSharesACorruptBlockIsErased(t *testing.T) {
	r, ranges := fourRanges(t)
	c := connect(r.corruptBlock("t"))
	c.cfg.Elsewhere = func(id uint64) bool { return c.ByID(id) != nil }
	c.cut(ranges[0], ranges[1], listing(atEpoch(descriptor(3, "m", ""), 2), 0, 5))
	c.pass(3 * eraseRetryTicks)
	c.wantReplicas(1, 2)
	if ids, _ := c.Damaged.List(); len(ids) > 0 {
		t.Errorf("ranges %v are still corrupt", ids)
	}
}

func TestUnreadableReplicaOfAMergedAwayRangeIsDropped(t *testing.T) {
	left, right := descriptor(1, "", "m"), descriptor(2, "m", "")
	r := newReceiver(t, left, right)
	must(t, r.EnsureBoundaries([]uint64{1, 2}))
	r.fill("n", 10, 2)
	must(t, r.engine.DB.Set(durable.GroupKey(2, durable.KindDescriptor), []byte("\x01 rotten descriptor"), pebble.Sync))
	c := connect(r.crash())
	c.deposed = true
	c.cut(atEpoch(descriptor(1, "", ""), 2))
	c.wantReplicas(1, 2)
	c.deposed = false
	c.pass(3 * eraseRetryTicks)
	if n := c.countRows(durable.EventPrefix); n != 0 || !c.Eraser.Idle() {
		t.Errorf("%d index rows are left", n)
	}
	for _, r := range []*receiver{c.receiver, c.crash()} {
		if r.wantMergedAway(right); r.Damaged.Has(2) {
			t.Error("the range is still corrupt")
		}
	}
	// The left replica must not take over the keys.
	c.postMerge(left, right, 1)
	if c.run(); !c.Damaged.Has(1) || c.Readers.Descriptor(1).Epoch != 1 {
		t.Errorf("the left replica goes on with %v", c.Readers.Descriptor(1))
	}
}

// A range that was split from a corrupt replica counts as corrupt, and has no local descriptor. The
// first cut of a subscription does not name the ranges that were merged away before it.
func TestCorruptRangeMergedAwayBetweenSubscriptionsIsForgotten(t *testing.T) {
	c := connect(newReceiver(t, descriptor(1, "", "")))
	c.ranges = append(c.ranges, atEpoch(descriptor(1, "", "m"), 2), atEpoch(descriptor(2, "m", ""), 2))
	c.Readers.Lose(2)
	c.cut(c.ranges...)
	c.wantCorrupt(2, 2)
	c.cut(atEpoch(descriptor(1, "", ""), 3))
	if ids, _ := c.Damaged.List(); len(ids) > 0 {
		t.Errorf("ranges %v are still corrupt", ids)
	}
}
