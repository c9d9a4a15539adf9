package host

import (
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// keysPerRange puts the third range beyond the keys that a start reads.
const keysPerRange = 5500

// fourRanges returns a node whose ranges have keys with the prefixes a, g, n and u in one table.
func fourRanges(t *testing.T) (*receiver, []*rangepb.RangeDescriptor) {
	ranges := []*rangepb.RangeDescriptor{descriptor(1, "", "f"), descriptor(2, "f", "m"), descriptor(3, "m", "t"), descriptor(4, "t", "")}
	r := newReceiver(t, ranges...)
	must(t, r.EnsureBoundaries([]uint64{1, 2, 3, 4}))
	for i, prefix := range []string{"a", "g", "n", "u"} {
		r.fill(prefix, keysPerRange, int64(2+i))
	}
	must(t, r.cfg.MVCC.Close()) // so that a start reads no versions
	must(t, r.engine.DB.Flush())
	return r, ranges
}

// corruptBlock returns the node restarted with a flipped byte in the table block that has a key.
func (r *receiver) corruptBlock(key string) *receiver {
	t, db := r.t, r.engine.DB
	levels, err := db.SSTables()
	must(t, err)
	lower, _ := mvcc.VersionSpan([]byte(key), nil)
	first, _ := mvcc.VersionSpan(nil, nil)
	blockEnd, err := db.EstimateDiskUsage(first, lower)
	table := slices.IndexFunc(levels[0], func(t pebble.SSTableInfo) bool { return t.Smallest.UserKey[0] == first[0] })
	if must(t, err); table < 0 {
		t.Fatalf("tables: %v", levels)
	}
	fs := r.disk.FS.(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{})
	f, err := fs.OpenReadWrite(fs.PathJoin(r.engine.Dir(), "engine", levels[0][table].FileNum.String()+".sst"), "test")
	must(t, err)
	_, err = f.WriteAt([]byte("rot"), int64(blockEnd)-20)
	must(t, errors.Join(err, f.Sync(), f.Close()))
	return openReceiver(t, fs)
}

// scan returns how many keys a replica has.
func (r *receiver) scan(d *rangepb.RangeDescriptor) (n int, err error) {
	v, err := r.View(math.MaxInt64, []rangepb.Piece{{RangeID: d.RangeId, Start: d.Start, End: d.Span().End}})
	if err != nil {
		return 0, err
	}
	err = v.Scan(d.Start, d.Span().End, mvcc.ScanOptions{}, func(*mvccpb.KeyValue) (bool, error) { n++; return true, nil })
	return n, errors.Join(err, v.Close())
}

func (c *cluster) wantCorrupt(want ...uint64) {
	c.t.Helper()
	var got []uint64
	for _, ref := range c.Eraser.Corrupt() {
		got = append(got, ref.RangeId, ref.ReplicaId)
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("corrupt ranges and replicas: %v, want %v", got, want)
	}
}

// wantRepaired checks that a range takes a new replica, and that the first two are whole.
func (c *cluster) wantRepaired(ranges []*rangepb.RangeDescriptor, d *rangepb.RangeDescriptor) {
	c.t.Helper()
	if ids, _ := c.Damaged.List(); len(ids) > 0 {
		c.t.Errorf("ranges %v are still corrupt", ids)
	}
	must(c.t, c.await(c.receive(stream(c.t, listing(d, 6, 7), string(d.Start)))))
	for _, r := range []*receiver{c.receiver, c.crash()} {
		for x, want := range map[*rangepb.RangeDescriptor]int{ranges[0]: keysPerRange, ranges[1]: keysPerRange, d: 1} {
			if n, err := r.scan(x); n != want || err != nil {
				c.t.Errorf("range %d has %d keys (%v), want %d", x.RangeId, n, err, want)
			}
		}
	}
}

func TestReplicaWithACorruptBlockIsErased(t *testing.T) {
	r, ranges := fourRanges(t)
	c := connect(r.corruptBlock("n03000"))
	if _, err := c.scan(ranges[2]); err == nil {
		t.Fatal("the scan meets no corruption")
	}
	c.cut(ranges...)
	c.wantCorrupt(3, 2)
	c.cut(ranges[0], ranges[1], listing(ranges[2], 0, 5), ranges[3])
	c.wantReplicas(1, 2, 4)
	c.wantRepaired(ranges, ranges[2])
	if n, err := c.scan(ranges[3]); n != keysPerRange || err != nil {
		t.Errorf("its neighbour has %d keys: %v", n, err)
	}
}

// Excising at a corrupt block would silently drop the rest of its table.
func TestReplicasThatShareACorruptBlockAreErasedTogether(t *testing.T) {
	r, ranges := fourRanges(t)
	c := connect(r.corruptBlock("t"))
	if _, err := c.scan(ranges[3]); err == nil {
		t.Fatal("the scan meets no corruption")
	}
	c.cut(ranges[0], ranges[1], ranges[2], listing(ranges[3], 0, 5))
	c.wantReplicas(1, 2, 3, 4)
	c.wantCorrupt(3, 2)
	c.cut(ranges[0], ranges[1], listing(ranges[2], 0, 5), listing(ranges[3], 0, 5))
	c.wantReplicas(1, 2)
	c.wantRepaired(ranges, ranges[3])
}

func TestBlockedDeletionGoesWithItsReplicas(t *testing.T) {
	r, ranges := fourRanges(t)
	b := r.engine.DB.NewBatch()
	must(t, r.cfg.MVCC.Apply(b, 9, []mvcc.Effect{{Key: []byte("n"), End: []byte("v"), Count: 2 * keysPerRange, Tombstone: true}}))
	must(t, b.Commit(pebble.Sync))
	c := connect(r)
	c.BlockDeletion(&mvcc.SpanError{Revision: 9, Start: []byte("n"), End: []byte("v"), Err: replica.ErrCorrupt})
	c.cut(ranges[0], ranges[1], listing(ranges[2], 0, 5), ranges[3])
	c.wantReplicas(1, 2, 3, 4)

	c.ranges[3] = listing(ranges[3], 0, 5)
	c.Eraser.note(4)
	for c.Readers.Known(3) != nil && c.Readers.Known(4) != nil {
		c.Eraser.Tick()
		if c.run(); len(c.background) > 0 {
			first := c.background[0]
			c.background = c.background[1:]
			first()
		}
	}
	// The one that is left has lost the deletion, so it must not serve after a crash.
	if ids, _ := c.crash().Damaged.List(); len(ids) != 1 {
		t.Errorf("after a crash the corrupt ranges are %v", ids)
	}
	c.pass(3 * eraseRetryTicks)
	c.wantReplicas(1, 2)
	if st := c.cfg.MVCC.PendingStats(); st.Spans != 0 {
		t.Errorf("pending deletions: %+v", st)
	}
	c.wantRepaired(ranges, ranges[2])
}

func TestReplicaWithAnUnreadableDescriptorIsErased(t *testing.T) {
	r, ranges := fourRanges(t)
	must(t, r.engine.DB.Set(durable.GroupKey(3, durable.KindDescriptor), []byte("\x01 rotten descriptor"), pebble.Sync))
	c := connect(r.crash())
	c.deposed = true
	c.cut(ranges[0], ranges[1], listing(ranges[2], 0, 2), ranges[3])
	c.wantReplicas(1, 2, 3, 4)
	c.deposed = false
	c.cut(ranges...)
	c.wantCorrupt(3, 2)
	c.cut(ranges[0], ranges[1], listing(ranges[2], 6, 7), ranges[3])
	c.wantReplicas(1, 2, 4)
	c.wantRepaired(ranges, ranges[2])
}
