package host

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// cluster is a receiver with an eraser, and the rest of the cluster as the eraser sees it.
type cluster struct {
	*receiver
	ranges    []*rangepb.RangeDescriptor
	withData  []uint64
	deposed   bool
	busy      bool
	withdrawn []uint64
	nudged    []uint64
}

func (c *cluster) ByID(id uint64) *rangepb.RangeDescriptor {
	if i := slices.IndexFunc(c.ranges, func(d *rangepb.RangeDescriptor) bool { return d.RangeId == id }); i >= 0 {
		return c.ranges[i]
	}
	return nil
}

func (c *cluster) Lookup(key []byte) *rangepb.RangeDescriptor {
	return c.ranges[slices.IndexFunc(c.ranges, func(d *rangepb.RangeDescriptor) bool { return d.Span().Contains(key) })]
}

func connect(r *receiver) *cluster {
	c := &cluster{receiver: r}
	r.cfg.Elsewhere = func(uint64) bool { return true }
	r.Eraser.Connect(EraserConfig{
		Directory: func() Directory { return c },
		Confirm:   func(done func(bool)) { done(!c.deposed) },
		HasData: func(node uint64, _ *rangepb.RangeDescriptor, done func(bool)) {
			done(slices.Contains(c.withData, node))
		},
		Nudge:    func(id uint64) { c.nudged = append(c.nudged, id) },
		Withdraw: func(d *rangepb.RangeDescriptor) { c.withdrawn = append(c.withdrawn, d.RangeId) },
		Erased:   func(uint64, bool) {},
		Leaving:  func() bool { return false },
		Busy:     func() bool { return c.busy },
	})
	return c
}

// cut replaces the directory, and passes enough time for a few attempts.
func (c *cluster) cut(ranges ...*rangepb.RangeDescriptor) {
	c.ranges = ranges
	c.Eraser.Cut(&placementpb.Cut{First: true, Descriptors: ranges})
	c.pass(3 * eraseRetryTicks)
}

func (c *cluster) pass(ticks int) {
	for range ticks {
		c.Eraser.Tick()
		c.run()
		c.behind()
	}
	c.run()
}

func (c *cluster) wantReplicas(ids ...uint64) {
	c.t.Helper()
	if got, err := replica.List(c.engine.DB); err != nil || !slices.Equal(got, ids) {
		c.t.Fatalf("the node has replicas of %v (%v), want %v", got, err, ids)
	}
}

// listing returns d with another replica id on node 2, 0 for none, and the next unused id.
func listing(d *rangepb.RangeDescriptor, id, next uint64) *rangepb.RangeDescriptor {
	d = proto.CloneOf(d)
	if d.NextReplicaId, d.Replicas[1].ReplicaId = next, id; id == 0 {
		d.Replicas = slices.Delete(d.Replicas, 1, 2)
	}
	return d
}

func atEpoch(d *rangepb.RangeDescriptor, epoch uint64) *rangepb.RangeDescriptor {
	d.Epoch = epoch
	return d
}

// fill creates n leased keys with a prefix at one revision.
func (r *receiver) fill(prefix string, n int, rev int64) {
	effects := make([]mvcc.Effect, n)
	for i := range effects {
		effects[i] = mvcc.Effect{Key: fmt.Appendf(nil, "%s%05d", prefix, i), Value: fmt.Appendf(nil, "%s value %d", prefix, i), Version: 1, Lease: 7, Sub: uint32(i)}
	}
	b := r.engine.DB.NewBatch()
	must(r.t, r.cfg.MVCC.Apply(b, rev, effects))
	must(r.t, b.Commit(pebble.Sync))
}

func (r *receiver) countRows(prefix byte) (n int) {
	it, err := r.engine.DB.NewIter(&pebble.IterOptions{LowerBound: []byte{prefix}, UpperBound: []byte{prefix + 1}})
	must(r.t, err)
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	must(r.t, it.Close())
	return n
}

func TestOnlyAProvenRemovalErases(t *testing.T) {
	d := descriptor(1, "", "")
	for name, tc := range map[string]struct {
		listed *rangepb.RangeDescriptor
		erased bool
	}{
		"listed":                        {listing(d, 5, 7), false},
		"before any change":             {listing(d, 0, 0), false},
		"before it was added":           {listing(d, 0, 5), false},
		"with its predecessor":          {listing(d, 2, 5), false},
		"removed":                       {listing(d, 0, 6), true},
		"removed, and a successor here": {listing(d, 6, 7), true},
	} {
		t.Run(name, func(t *testing.T) {
			c := connect(newReceiver(t, listing(d, 5, 6)))
			var answers []error
			c.Readers.Await(1, 1, 99, func(err error) { answers = append(answers, err) })
			c.cut(tc.listed)
			if !tc.erased {
				c.wantReplicas(1)
				return
			}
			c.wantReplicas()
			if len(answers) != 1 || answers[0] == nil || !slices.Equal(c.withdrawn, []uint64{1}) {
				t.Errorf("a waiting read got %v, and %v were withdrawn", answers, c.withdrawn)
			}
			must(t, c.await(c.receive(stream(t, listing(d, 6, 7), "k"))))
			c.pass(eraseRetryTicks)
			if got := c.value(d, "k"); got != "v" || !c.Eraser.Idle() {
				t.Errorf("the next replica has %q", got)
			}
		})
	}
}

func TestABusyNodeErasesLater(t *testing.T) {
	d := descriptor(1, "", "")
	for name, then := range map[string]func(*cluster){
		"the load ends":        func(c *cluster) { c.busy = false },
		"the load lasts":       func(c *cluster) { c.pass(maxPostponements * eraseRetryTicks) },
		"the range comes back": func(c *cluster) { c.cut(listing(d, 6, 7)) },
	} {
		t.Run(name, func(t *testing.T) {
			c := connect(newReceiver(t, listing(d, 5, 6)))
			c.busy = true
			c.cut(listing(d, 0, 6))
			c.wantReplicas(1)
			if !c.Readers.Retired(1) {
				t.Error("the removed replica still serves reads")
			}
			then(c)
			c.pass(eraseRetryTicks)
			c.wantReplicas()
		})
	}
}

func TestIndexRowsOfAnErasedReplicaGo(t *testing.T) {
	left, right := descriptor(1, "", "m"), descriptor(2, "m", "")
	r := newReceiver(t, left, right)
	must(t, r.EnsureBoundaries([]uint64{1, 2}))
	r.fill("a", 1500, 2)
	r.fill("n", 2000, 3)
	must(t, r.await(r.remove(right, 2)))
	c := connect(r.crash()) // before any sweep
	c.cut(left, listing(right, 0, 5))
	for _, prefix := range []byte{durable.VersionPrefix, durable.EventPrefix, durable.LeasePrefix} {
		if n := c.countRows(prefix); n != 1500 {
			t.Errorf("%d rows of kind %d, want 1500", n, prefix)
		}
	}
}

func TestAStartSweepsOnlyIfKeysWereDroppedSinceTheLastSweep(t *testing.T) {
	left, right := descriptor(1, "", "m"), descriptor(2, "m", "")
	r := newReceiver(t, left, right)
	must(t, r.EnsureBoundaries([]uint64{1, 2}))
	connect(r).cut(left, listing(right, 0, 5))
	r.fill("a", 10, 2) // syncs the WAL
	r = r.crash()
	if !r.Eraser.sweeper.idle() {
		t.Error("a start repeats a complete sweep")
	}
	must(t, r.await(r.remove(left, 2)))
	if r.crash().Eraser.sweeper.idle() {
		t.Error("a start omits the sweep for an erased replica")
	}
}

func TestIndexRowsBeyondANarrowerSnapshotGo(t *testing.T) {
	left, right := atEpoch(descriptor(1, "", "m"), 2), listing(atEpoch(descriptor(2, "m", ""), 2), 0, 5)
	for _, crashes := range []bool{false, true} {
		r := newReceiver(t, descriptor(1, "", ""))
		r.fill("n", 20, 2)
		must(t, r.await(r.receive(stream(t, left, "k"))))
		if crashes {
			r = r.crash()
		}
		c := connect(r)
		c.cut(left, right)
		if events, leases := c.countRows(durable.EventPrefix), c.countRows(durable.LeasePrefix); events != 1 || leases != 0 {
			t.Errorf("crash %t: %d events and %d lease rows, want only the snapshot's event", crashes, events, leases)
		}
	}
}

func TestReplicaThatMissedASplitWaitsForItsHeir(t *testing.T) {
	left, right := listing(atEpoch(descriptor(1, "", "m"), 2), 0, 5), atEpoch(descriptor(2, "m", ""), 2)
	for _, withData := range [][]uint64{{1, 3}, {1}} {
		c := connect(newReceiver(t, descriptor(1, "", "")))
		c.cut(left, right)
		c.wantReplicas(1)
		if !slices.Contains(c.nudged, 2) || !slices.Contains(c.withdrawn, 2) {
			t.Errorf("nudged %v, withdrawn %v", c.nudged, c.withdrawn)
		}
		c.withData = withData
		if len(withData) == 1 {
			c.pass(eraseRetryTicks)
			c.wantReplicas(1)
		}
		c.pass(2 * eraseRetryTicks) // no longer, because the quorum may need this node
		c.wantReplicas()
	}
}

func TestMergedRangeStaysWhileItsNeighbourCanAbsorbIt(t *testing.T) {
	left, right := atEpoch(descriptor(1, "", "m"), 2), atEpoch(descriptor(2, "m", ""), 2)
	c := connect(newReceiver(t, left, right))
	c.cut(descriptor(1, "", "")) // from before the split
	c.wantReplicas(1, 2)
	merged := atEpoch(descriptor(1, "", ""), 3)
	c.cut(merged)
	c.wantReplicas(1, 2)
	if !slices.Contains(c.nudged, 1) {
		t.Error("the left range is not woken")
	}
	c.cut(listing(merged, 0, 5))
	c.wantReplicas()
}

func TestUninitializedReplicaGivesWayToItsSuccessor(t *testing.T) {
	r := newReceiver(t)
	if !r.votes(1, 2, 3, 7) {
		t.Fatal("the first replica does not answer")
	}
	r.votes(1, 5, 3, 8) // the first message may only make its predecessor go
	if !r.votes(1, 5, 3, 8) {
		t.Error("its successor does not answer")
	}
}
