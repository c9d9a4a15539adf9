package simulation

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// checker looks at what no client can see: the replicas of a group are equal where they
// have applied as much, and the ranges of each node cover the keyspace, each key once.
type checker struct {
	// applied is the applied state of groups by group and index, as some node has it.
	applied map[[2]uint64]appliedState
	steps   int
	// calm: there were and will be no faults.
	calm bool
}

type appliedState struct {
	term uint64
	node int
	// machine is the group's own part.
	machine []byte
}

// checkEvery is how many turns pass between two looks in the random phase. The other phases have few
// faults, and are looked at laterChecks times less often.
const checkEvery, laterChecks = 300, 8

// checkNow looks, now and then.
func (w *world) checkNow() error {
	if w.checker.steps++; w.checker.steps%checkEvery > 0 || w.opt.Answers > 0 && (!w.playing || w.preparing) && w.checker.steps%(checkEvery*laterChecks) > 0 {
		return nil
	}
	for _, n := range w.nodes {
		if !n.down {
			if err := w.checker.node(n); err != nil {
				return fmt.Errorf("node %d: %w", n.index, err)
			}
		}
	}
	if w.checker.calm {
		if err := errors.Join(w.checker.asleep(w), w.checkSteadyTime()); err != nil {
			return err
		}
	}
	return w.checker.sameReads(w)
}

// asleep checks that a range which sleeps has everything wherever it has a replica (R10):
// so it is while all nodes are up.
func (c *checker) asleep(w *world) error {
	for _, n := range w.nodes {
		st, err := meta.Load(n.core.DB)
		if err != nil {
			return fmt.Errorf("node %d: %w", n.index, err)
		}
		for _, x := range st.Ranges() {
			if x.Active {
				continue
			}
			for _, at := range w.nodes {
				if resolved, ok := at.core.Ranges.Readers.Resolved(x.Desc.RangeId); ok && resolved < x.Mark {
					return fmt.Errorf("range %d sleeps at revision %d, node %d has resolved %d", x.Desc.RangeId, x.Mark, at.index, resolved)
				}
			}
		}
	}
	return nil
}

// node checks one node, and compares it with what others had at the same indexes.
func (c *checker) node(n *simNode) error {
	db := n.core.DB
	ids, err := replica.List(db)
	if err != nil {
		return err
	}
	spans := map[uint64]rangepb.Span{}
	for _, id := range append([]uint64{durable.MetaGroupID}, ids...) {
		a, err := raftlog.ReadApplied(db, id)
		if id == durable.MetaGroupID && (n.joined != nil || n.index >= placementpb.MaxMetaVoters) && errors.Is(err, raftlog.ErrNotFound) {
			continue // it is outside the group, or waits for its first snapshot
		}
		if err != nil {
			return fmt.Errorf("group %d: %w", id, err)
		}
		if a.Machine, err = appendDeposits(a.Machine, db, id); err != nil {
			return fmt.Errorf("group %d: %w", id, err)
		}
		at := [2]uint64{id, a.Index}
		if c.applied == nil {
			c.applied = map[[2]uint64]appliedState{}
		}
		if was, ok := c.applied[at]; !ok {
			c.applied[at] = appliedState{a.Term, n.index, bytes.Clone(a.Machine)}
		} else if was.term != a.Term || !bytes.Equal(was.machine, a.Machine) {
			return fmt.Errorf("group %d at index %d: term %d, state %x; node %d had term %d, state %x", id, a.Index, a.Term, a.Machine, was.node, was.term, was.machine)
		}
		if id == durable.MetaGroupID {
			continue
		}
		saved, err := replica.Load(db, id)
		if err != nil {
			return err
		}
		spans[id] = saved.Descriptor.Span()
	}
	return snapshot.CheckSpans(spans)
}

// whole checks that the ranges of a node cover the keyspace. It lacks some for a while
// when a range came as a snapshot that is younger than a split.
func (c *checker) whole(n *simNode) error {
	db := n.core.DB
	ids, err := replica.List(db)
	if err != nil {
		return err
	}
	starts := map[string]uint64{}
	ends := 0
	for _, id := range ids {
		saved, err := replica.Load(db, id)
		if err != nil {
			return err
		}
		starts[string(saved.Descriptor.Start)] = id
		if len(saved.Descriptor.End) == 0 {
			ends++
		}
	}
	if ends != 1 || len(starts) != len(ids) {
		return fmt.Errorf("of %d ranges %d end the keyspace, and they begin at %d keys", len(ids), ends, len(starts))
	}
	for at, seen := "", 0; ; seen++ {
		id, ok := starts[at]
		if !ok {
			return fmt.Errorf("no range begins at %q: %v", at, starts)
		}
		saved, err := replica.Load(db, id)
		if err != nil {
			return err
		}
		if len(saved.Descriptor.End) == 0 {
			if seen+1 != len(ids) {
				return fmt.Errorf("%d ranges of %d follow on each other", seen+1, len(ids))
			}
			return nil
		}
		at = string(saved.Descriptor.End)
	}
}

// sameReads compares the replicas of each range at a revision that all of them have. Only a replica
// that is corrupt on purpose is left out.
func (c *checker) sameReads(w *world) error {
	holders := map[[2]uint64][]*simNode{} // by range and epoch
	for _, n := range w.nodes {
		if n.down {
			continue
		}
		for id := range n.core.Ranges.Readers.Spans() { // in any order: each has its own list
			d := n.core.Ranges.Readers.Descriptor(id)
			if d != nil && !n.core.Ranges.Damaged.Has(id) && !(w.diverger.taints(n) && d.Span().Contains(w.diverger.key)) {
				holders[[2]uint64{id, d.Epoch}] = append(holders[[2]uint64{id, d.Epoch}], n)
			}
		}
	}
	for _, at := range slices.SortedFunc(maps.Keys(holders), func(a, b [2]uint64) int { return slices.Compare(a[:], b[:]) }) {
		if err := c.sameRange(w, at[0], holders[at]); err != nil {
			return fmt.Errorf("range %d: %w", at[0], err)
		}
	}
	return nil
}

// sameRange compares the keys of a range's replicas with each other, and with their counts.
func (c *checker) sameRange(w *world, id uint64, nodes []*simNode) error {
	span := nodes[0].core.Ranges.Readers.Descriptor(id).Span()
	rev, floor := int64(math.MaxInt64), int64(1)
	for _, n := range nodes {
		resolved, _ := n.core.Ranges.Readers.Resolved(id)
		rev, floor = min(rev, resolved, n.core.MVCC.PendingFrom()-1), max(floor, n.core.MVCC.Floor(nil, nil))
	}
	if rev < floor {
		return nil
	}
	rev = max(floor, rev-w.rng.Int64N(10))
	var first []*mvccpb.KeyValue
	for i, n := range nodes {
		kvs, err := spanAt(n.core.MVCC, span, rev)
		if err != nil {
			return fmt.Errorf("node %d at revision %d: %w", n.index, rev, err)
		}
		if count, err := n.count(span, rev); err != nil || count != int64(len(kvs)) && !w.damager.taints(n) {
			return errors.Join(err, fmt.Errorf("at revision %d, node %d counts %d keys, and a scan finds %d", rev, n.index, count, len(kvs)))
		}
		if err := w.following.sameAsSource(kvs, span, rev); err != nil {
			return fmt.Errorf("node %d and the source at revision %d: %w", n.index, rev, err)
		}
		if i == 0 {
			first = kvs
			continue
		}
		if err := sameState(first, kvs); err != nil {
			return fmt.Errorf("nodes %d and %d at revision %d: %w", nodes[0].index, n.index, rev, err)
		}
	}
	return nil
}

func stateAt(s *mvcc.Store, rev int64) ([]*mvccpb.KeyValue, error) {
	return spanAt(s, rangepb.Span{}, rev)
}

func spanAt(s *mvcc.Store, span rangepb.Span, rev int64) (kvs []*mvccpb.KeyValue, err error) {
	v, err := s.View(rev)
	if err != nil {
		return nil, err
	}
	defer func() { _ = v.Close() }() // read only
	err = v.Scan(span.Start, span.End, mvcc.ScanOptions{Plain: true}, func(kv *mvccpb.KeyValue) (bool, error) {
		kvs = append(kvs, kv)
		return true, nil
	})
	return kvs, err
}

func sameState(a, b []*mvccpb.KeyValue) error {
	for i := range max(len(a), len(b)) {
		switch {
		case i >= len(a):
			return fmt.Errorf("only the second has %v", b[i])
		case i >= len(b):
			return fmt.Errorf("only the first has %v", a[i])
		case !proto.Equal(a[i], b[i]):
			return fmt.Errorf("%v is %v", a[i], b[i])
		}
	}
	return nil
}

// replicasEqual compares the rows of the nodes that vote in every range, at rest. A learner may lack
// its data, because the planner can begin another move at any time.
func (c *checker) replicasEqual(w *world) error {
	nodes := slices.DeleteFunc(w.remaining(), func(n *simNode) bool {
		return slices.ContainsFunc(n.core.Router.Directory().All(), func(d *rangepb.RangeDescriptor) bool { return !d.HasVoterOn(n.id()) })
	})
	for _, n := range nodes {
		if err := errors.Join(c.node(n), c.whole(n)); err != nil {
			return fmt.Errorf("node %d: %w", n.index, err)
		}
		for _, prefix := range []byte{durable.VersionPrefix, durable.EventPrefix} {
			if err := sameRows(nodes[0].core.DB, n.core.DB, []byte{prefix}, []byte{prefix + 1}); err != nil {
				return fmt.Errorf("nodes %d and %d: %w", nodes[0].index, n.index, err)
			}
		}
	}
	return nil
}

// sameValue compares two values. An event names the version before it, if that was known:
// one that was made of the versions of a snapshot does not know what was forgotten.
func sameValue(prefix byte, a, b []byte) bool {
	if prefix != durable.EventPrefix || len(a) == 0 || len(b) == 0 || a[0]>>4 == b[0]>>4 {
		return bytes.Equal(a, b)
	}
	return a[0]&15 == b[0]&15
}

func sameRows(a, b *pebble.DB, start, end []byte) error {
	ia, err := a.NewIter(&pebble.IterOptions{LowerBound: start, UpperBound: end, SkipPoint: mvcc.IsHeadKey})
	if err != nil {
		return err
	}
	defer func() { _ = ia.Close() }() // read only
	ib, err := b.NewIter(&pebble.IterOptions{LowerBound: start, UpperBound: end, SkipPoint: mvcc.IsHeadKey})
	if err != nil {
		return err
	}
	defer func() { _ = ib.Close() }() // read only
	okA, okB := ia.First(), ib.First()
	for ; okA && okB; okA, okB = ia.Next(), ib.Next() {
		if !bytes.Equal(ia.Key(), ib.Key()) || !sameValue(ia.Key()[0], ia.Value(), ib.Value()) {
			return fmt.Errorf("%x=%x is %x=%x", ia.Key(), ia.Value(), ib.Key(), ib.Value())
		}
	}
	if okA != okB {
		return fmt.Errorf("one has rows that the other lacks")
	}
	return nil
}
