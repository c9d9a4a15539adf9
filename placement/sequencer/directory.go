package sequencer

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/google/btree"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// directory is every ledger, by the start of its span and by id.
//
// The spans of the descriptors judged by (ledger.desc) tile the keyspace, and
// the start of a range never changes; so do those of the committed ones, for a
// split's right half has none until its entry is applied, when left and right
// change together. A split costs the logarithm of their number.
type directory struct {
	byStart *btree.BTreeG[startEntry]
	byID    map[uint64]*ledger
	// nextID is the smallest id that no range has in the state judged by.
	nextID uint64
	// barrier is the number of the newest proposal that changes the directory.
	barrier uint64
}

// startEntry is a ledger under the start of its span.
type startEntry struct {
	start  []byte
	ledger *ledger
}

// directoryDegree makes nodes of a few cache lines.
const directoryDegree = 16

func (d *directory) init() {
	d.byID = map[uint64]*ledger{}
	d.byStart = btree.NewG(directoryDegree, func(a, b startEntry) bool { return bytes.Compare(a.start, b.start) < 0 })
}

func (d *directory) len() int { return d.byStart.Len() }

// insert adds a range; its id and its start are new.
func (d *directory) insert(x *ledger) {
	if old := d.byID[x.id]; old != nil {
		panic(fmt.Sprintf("sequencer: insert %v over %v", x.desc, old.desc))
	}
	d.byID[x.id] = x
	if old, ok := d.byStart.ReplaceOrInsert(startEntry{x.desc.Start, x}); ok {
		panic(fmt.Sprintf("sequencer: insert %v beside %v", x.desc, old.ledger.desc))
	}
}

// remove takes a range out of the proposed state. Another must take its keys.
func (d *directory) remove(x *ledger) {
	d.byStart.Delete(startEntry{start: x.desc.Start})
	delete(d.byID, x.id)
}

// get returns the range with the id, nil if there is none.
func (d *directory) get(id uint64) *ledger { return d.byID[id] }

// lookup returns the range that holds the key, nil in an empty directory.
func (d *directory) lookup(key []byte) (x *ledger) {
	d.byStart.DescendLessOrEqual(startEntry{start: key}, func(e startEntry) bool {
		x = e.ledger
		return false
	})
	return x
}

// Right implements control.Ranges.
func (d *directory) Right(id uint64) uint64 {
	if end := d.get(id).desc.End; len(end) > 0 {
		return d.lookup(end).id
	}
	return 0
}

// Absorbed implements control.Ranges.
func (d *directory) Absorbed(id uint64) bool { return id != 0 && id < d.nextID && d.get(id) == nil }

// from visits x and the ranges after it while f says so.
func (d *directory) from(x *ledger, f func(*ledger) bool) {
	d.byStart.AscendGreaterOrEqual(startEntry{start: x.desc.Start}, func(e startEntry) bool { return f(e.ledger) })
}

// all visits every range. f must not change the directory.
func (d *directory) all(f func(*ledger)) {
	d.byStart.Ascend(func(e startEntry) bool {
		f(e.ledger)
		return true
	})
}

// pinned returns the ids of the ranges whose start an operator has pinned.
func (d *directory) pinned() (ids []uint64) {
	d.all(func(x *ledger) {
		if x.startPinned {
			ids = append(ids, x.id)
		}
	})
	return ids
}

// split cuts the range at a key inside it, in the state judged by, and returns
// the right half, which is not active.
func (d *directory) split(x *ledger, key []byte) (right *ledger) {
	old := x.desc
	x.ends = append(x.ends[:len(x.ends):len(x.ends)], meta.FormerEnd{Epoch: old.Epoch, End: old.End})
	x.desc = &rangepb.RangeDescriptor{
		RangeId: x.id, Start: old.Start, End: key, Epoch: old.Epoch + 1,
		Replicas: old.Replicas, ReplicaSetVersion: old.ReplicaSetVersion, NextReplicaId: old.NextReplicaId,
		AutomaticStart: old.AutomaticStart, Lost: old.Lost,
	}
	desc := &rangepb.RangeDescriptor{
		RangeId: d.nextID, Start: key, End: old.End, Epoch: old.Epoch + 1,
		ReplicaSetVersion: 0, Lost: old.Lost,
	}
	for i, rep := range old.Replicas {
		half := &rangepb.Replica{NodeId: rep.NodeId, ReplicaId: uint64(i + 1), Learner: rep.Learner}
		if at := slices.Index(old.Replicas, old.Replica(rep.Replaces)); at >= 0 { // both halves finish the move
			half.Replaces, half.Reason = uint64(at+1), rep.Reason
		}
		desc.Replicas = append(desc.Replicas, half)
	}
	d.nextID++
	right = newLedger(desc)
	right.last = x.last // s
	d.insert(right)
	return right
}

// marks fills in m of the ranges, or says why not.
func (d *directory) marks(ranges []*placementpb.RangeEpoch, marks []int64) placementpb.RefusalReason {
	for i, r := range ranges {
		x := d.get(r.RangeId)
		if x == nil {
			return placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_RANGE
		}
		if x.desc.Epoch != r.Epoch {
			return placementpb.RefusalReason_REFUSAL_REASON_STALE_EPOCH
		}
		marks[i] = x.last
	}
	return 0
}

// fill puts the committed directory, with m of every range, into a first cut.
func (d *directory) fill(cut *placementpb.Cut) {
	// After a failover this runs for every node, under the lock.
	marks := make([]placementpb.Mark, 0, d.len())
	cut.Descriptors, cut.Marks = make([]*rangepb.RangeDescriptor, 0, d.len()), make([]*placementpb.Mark, 0, d.len())
	add := func(x *ledger) {
		marks = append(marks, placementpb.Mark{RangeId: x.id, Revision: x.last})
		cut.Descriptors, cut.Marks = append(cut.Descriptors, x.committed), append(cut.Marks, &marks[len(marks)-1])
	}
	d.all(func(x *ledger) {
		if x.committed != nil {
			add(x)
		}
		if y := x.absorbed(); y != nil {
			add(y)
		}
		for _, lost := range x.replaces {
			add(lost)
		}
	})
}

// maxNewer bounds the descriptors that a refused query returns for one range;
// they are a hint, the directory itself comes with cuts.
const maxNewer = 64

// newer returns, for each named range with another epoch, its descriptor and
// those of the ranges to its right that may have been split off it since: they
// have higher ids. They rest on the directory's barrier (I6).
func (d *directory) newer(ranges []*placementpb.RangeEpoch) []*rangepb.RangeDescriptor {
	named := make(map[uint64]bool, len(ranges))
	for _, r := range ranges {
		named[r.RangeId] = true
	}
	var newer []*rangepb.RangeDescriptor
	for _, r := range ranges {
		x := d.get(r.RangeId)
		if x == nil || x.desc.Epoch == r.Epoch {
			continue
		}
		of := 0
		d.from(x, func(y *ledger) bool {
			if y != x && (y.id < x.id || named[y.id]) {
				return false
			}
			newer = append(newer, y.desc)
			of++
			return of < maxNewer
		})
	}
	return newer
}
