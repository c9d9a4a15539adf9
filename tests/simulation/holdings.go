package simulation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// This file checks what nodes hold while replicas come and go.

// erasing runs background work of a node, and checks the erasures that it makes.
func (m *mover) erasing(n *simNode, work func() error) error {
	if m == nil {
		return work()
	}
	m.observe(n)
	before := n.core.Ranges.Readers.Spans()
	if err := work(); err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(before)) {
		if n.core.Ranges.Readers.Known(id) != nil {
			continue
		}
		t, err := replica.ReadTombstone(n.core.DB, id)
		if err != nil {
			return err
		}
		if r := m.newest[id].ReplicaOn(n.id()); r != nil && t.MinReplicaID != math.MaxUint64 && !t.Allows(r.ReplicaId) {
			return fmt.Errorf("%w: node %d has erased replica %d of %v", errForgotten, n.index, r.ReplicaId, m.newest[id])
		}
		m.w.stats.Moves[replicaErased]++
	}
	return n.forgetByFeed()
}

// checkCounts compares a node's key counts with a scan. After a crash, the counts of a replica may have
// changes that its log has yet to apply again, so they need only be exact at its resolved revision.
func (n *simNode) checkCounts() error {
	count, scanned, err := n.countAndScan(rangepb.Span{}, math.MaxInt64)
	if err != nil || count == scanned || n.w.damager.taints(n) {
		return err
	}
	spans, readers := n.core.Ranges.Readers.Spans(), n.core.Ranges.Readers
	for _, id := range slices.Sorted(maps.Keys(spans)) {
		resolved, ok := readers.Resolved(id)
		if c, s, err := n.countAndScan(spans[id], resolved); !ok || err != nil || c != s {
			continue
		}
		c, s, err := n.countAndScan(spans[id], math.MaxInt64)
		if err != nil {
			return err
		}
		count += s - c
	}
	if count != scanned {
		return fmt.Errorf("node %d counts %d keys, and a scan finds %d", n.index, count, scanned)
	}
	return nil
}

// checkNewCounts compares the key count of each range that the node's last round has advanced with a scan.
func (n *simNode) checkNewCounts() error {
	w, readers := n.w, n.core.Ranges.Readers
	if w.auditor == nil || w.opt.Answers == 0 || !w.playing || n.crashed || w.damager.taints(n) {
		return nil
	}
	for _, id := range n.core.Ranges.Loaded() {
		resolved, ok := readers.Resolved(id)
		if !ok || resolved == n.counted[id] {
			continue
		}
		// One revision at a time is the common case, which the clients' reads check often enough.
		batch := resolved - n.counted[id]
		n.counted[id] = resolved
		d := readers.Descriptor(id)
		if d == nil || batch == 1 && w.rng.IntN(8) > 0 || w.opt.Ballast > 0 && w.rng.IntN(16) > 0 || resolved < n.core.MVCC.Floor(nil, nil) {
			continue
		}
		if count, scanned, err := n.countAndScan(d.Span(), resolved); err != nil || count != scanned {
			return errors.Join(err, fmt.Errorf("at revision %d, node %d counts %d keys in range %d, and a scan finds %d", resolved, n.index, count, id, scanned))
		}
	}
	return nil
}

func (n *simNode) countAndScan(span rangepb.Span, revision int64) (count, scanned int64, err error) {
	kvs, err := spanAt(n.core.MVCC, span, revision)
	if err != nil {
		return 0, 0, err
	}
	count, err = n.count(span, revision)
	return count, int64(len(kvs)), err
}

func (n *simNode) count(span rangepb.Span, revision int64) (int64, error) {
	v, err := n.core.MVCC.View(revision)
	if err != nil {
		return 0, err
	}
	count, err := v.Count(span.Start, span.End)
	return count, errors.Join(err, v.Close())
}

// checkGarbage checks that a node which has finished its compactions has left nothing of them.
func (n *simNode) checkGarbage() error {
	c := n.core
	damaged, _ := c.Damaged()
	if c.MVCC.GC.Thresholds().Exceeds(c.MVCC.GC.Removed()) || len(damaged) > 0 || !c.Ranges.Eraser.Idle() {
		return nil
	}
	left, err := history.Garbage(c.MVCC)
	if err == nil && left != 0 {
		err = fmt.Errorf("node %d: %d versions are left by the compaction at %v", n.index, left, c.MVCC.GC.Thresholds())
	}
	return err
}

// awaitHoldings checks at rest that each node has exactly the ranges that list it, and that the
// replicas of each range have the same data.
func (w *world) awaitHoldings(last int64) error {
	if w.operator == nil {
		return nil
	}
	var differs error
	if err := w.quiesce(func() bool { differs = w.checkHoldings(last); return differs == nil }); err != nil {
		return fmt.Errorf("%w: %w", differs, err)
	}
	return nil
}

func (w *world) checkHoldings(last int64) error {
	hashes := map[uint64][]byte{}
	floors := w.highestThresholds()
	for _, n := range w.remaining() {
		held := slices.DeleteFunc(n.core.Router.Directory().All(), func(d *rangepb.RangeDescriptor) bool { return d.ReplicaOn(n.id()) == nil })
		if err := errors.Join(n.checkRows(held), n.checkCounts()); err != nil {
			return err
		}
		for _, d := range held {
			h, err := n.core.Ranges.DigestAbove(context.Background(), rangepb.Piece{RangeID: d.RangeId, Epoch: d.Epoch, Start: d.Start, End: d.Span().End}, last, floors, func() {})
			if err != nil {
				return fmt.Errorf("node %d cannot hash %v: %w", n.index, d, err)
			}
			if other, ok := hashes[d.RangeId]; ok && !bytes.Equal(other, h.Hash) {
				n.core.Keyspace.Ranges.Nudge(d.RangeId)
				return fmt.Errorf("replicas differ: %v on node %d", d, n.index)
			}
			hashes[d.RangeId] = h.Hash
		}
	}
	return nil
}

// checkRows looks for rows of ranges that the node does not hold. An uninitialized replica may
// have left its term and vote.
func (n *simNode) checkRows(held []*rangepb.RangeDescriptor) (err error) {
	it, err := n.core.DB.NewIter(&pebble.IterOptions{LowerBound: durable.GroupKey(durable.MetaGroupID+1, 0)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for it.First(); it.Valid(); it.Next() {
		row, key := it.Key(), []byte(nil)
		switch row[0] {
		case durable.GroupPrefix:
			if row[9] == durable.KindHardState || slices.ContainsFunc(held, func(d *rangepb.RangeDescriptor) bool { return bytes.HasPrefix(row, durable.GroupKey(d.RangeId, 0)[:9]) }) {
				continue
			}
		case durable.VersionPrefix:
			if mvcc.IsHeadKey(row) {
				if slices.ContainsFunc(held, func(d *rangepb.RangeDescriptor) bool {
					lower, upper := mvcc.VersionSpan(d.Start, d.Span().End)
					return bytes.Compare(lower, row) <= 0 && bytes.Compare(row, upper) < 0
				}) {
					continue
				}
				break
			}
			var v mvcc.Version
			if err := v.DecodeRow(row, it.Value()); err != nil {
				return err
			}
			key = v.Key
		case durable.EventPrefix:
			key = row[eventKeyStart:]
		case durable.LeasePrefix:
			key = row[leaseKeyStart:]
		default:
			continue
		}
		if key == nil || !slices.ContainsFunc(held, func(d *rangepb.RangeDescriptor) bool { return d.Span().Contains(key) }) {
			return fmt.Errorf("node %d keeps row %q of a range that it does not hold", n.index, row)
		}
	}
	return it.Error()
}

// Where the user's key begins in the rows of the revision index and the lease index (internal/durable).
const (
	eventKeyStart = 1 + 8 + 4
	leaseKeyStart = 1 + 8
)
