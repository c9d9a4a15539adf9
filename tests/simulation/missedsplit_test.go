package simulation

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// missedSplit is a cluster whose last node has been down since before range 2, from "m", was split.
type missedSplit struct {
	*world
	first, late *simNode
}

// newMissedSplit splits at the keys in order. The node also misses a put, a transaction and a large
// delete on both sides of them.
func newMissedSplit(t *testing.T, opt Options, at ...string) missedSplit {
	opt.Seed, opt.Nodes, opt.Shards, opt.IdleTicks, opt.Boundaries = 1, 3, 1, 1000, [][]byte{[]byte("m")}
	w := quiet(t, opt)
	w.awaitVersion(t)
	first, late := w.nodes[0], w.nodes[2]
	w.placeSequencer(t, first)
	fill := &pb.TxnRequest{}
	for key := 'm'; key <= 'z'; key++ {
		fill.Success = append(fill.Success, putOp(string(key)), putOp(string(key)+"1"))
	}
	w.ask(t, first, &mvcc.Request{Txn: fill})
	w.pass(t, electionTimeout)
	must(t, late.crashFor(time.Hour, deathNoticed))
	w.pass(t, electionTimeout)
	w.ask(t, first, &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("n"), RangeEnd: []byte("y")}})
	w.ask(t, first, &mvcc.Request{Txn: &pb.TxnRequest{Success: fill.Success[4:20]}})
	for i := range 20 {
		w.put(t, first, fmt.Sprint("u", i))
	}
	w.split(t, at...)
	w.put(t, first, "t")
	w.pass(t, electionTimeout)
	return missedSplit{w, first, late}
}

// converges waits until all nodes have the same rows of every range, and nothing else.
func (m missedSplit) converges(t *testing.T) {
	t.Helper()
	for _, n := range m.nodes {
		if n.down {
			must(t, n.start())
		}
	}
	var last int64
	for _, key := range []string{"a", "m", "q", "t", "x"} {
		last = m.succeeds(t, m.first, time.Minute, putOf(key, 0)).Put.Header.Revision
	}
	m.pass(t, 10*electionTimeout)
	must(t, m.checker.whole(m.late))
	must(t, m.checker.node(m.late))
	must(t, m.checkHoldings(last))
	if damaged, _ := m.late.core.Damaged(); len(damaged) > 0 {
		t.Errorf("the ranges %v are corrupt", damaged)
	}
}

// The range from "t" needs the node for its quorum, and the other parts of the old range have none.
// When they return, the node replays their logs or takes their snapshots.
func TestRightHalfServesWithoutTheLeft(t *testing.T) {
	for name, c := range map[string]struct {
		opt Options
		at  []string
	}{
		"one split":             {at: []string{"t"}},
		"short logs":            {Options{KeepEntries: 2, MaxLogBytes: 1}, []string{"t"}},
		"split from the right":  {at: []string{"w", "t", "q"}},
		"split from the middle": {at: []string{"q", "w", "t"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMissedSplit(t, c.opt, c.at...)
			right := m.first.core.Router.Directory().Lookup([]byte("t")).RangeId
			heal := m.dropRaft(func(group uint64, _, _ int) bool { return group > 1 && group != right })
			must(t, m.nodes[1].crashFor(time.Hour, deathNoticed))
			for range 2 {
				must(t, m.late.start())
				m.pass(t, electionTimeout)
				m.succeeds(t, m.first, promisedWithin, putOf("t", 0))
				m.succeeds(t, m.late, promisedWithin, &mvcc.Request{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("u"), RangeEnd: []byte("u5")}})
				m.pass(t, 5*electionTimeout)
				must(t, m.late.crashFor(time.Hour, deathNoticed))
				m.pass(t, deathNoticed)
			}
			heal()
			m.converges(t)
		})
	}
}

// A range regains its third voter although the left half has no quorum, and the halves can merge again.
func TestRightHalfRegainsItsVoter(t *testing.T) {
	t.Parallel()
	m := newMissedSplit(t, Options{}, "t")
	heal := m.dropRaft(func(group uint64, _, _ int) bool { return group == 2 })
	must(t, m.late.start())
	readers := m.late.core.Ranges.Readers
	m.until(t, 2*promisedWithin, "the right half", func() bool { return readers.Known(3) != nil })
	heal()
	m.converges(t)
	m.first.askMerge(2, 3)
	m.until(t, promisedWithin, "the merge", func() bool { return readers.Known(3) == nil })
	m.converges(t)
}

// An urgent snapshot of the right half does not wait for a paced one of the left.
func TestRightHalfOvertakesTheSnapshotOfTheLeft(t *testing.T) {
	t.Parallel()
	m := newMissedSplit(t, Options{KeepEntries: 2, MaxLogBytes: 1}, "z")
	m.put(t, m.first, "z")
	m.placeLeader(t, 3, m.first)
	m.snapshotPause = 3 * tickInterval
	heal := m.dropRaft(func(group uint64, from, to int) bool { return group == 3 && (from == 1 || to == 1) })
	must(t, m.late.start())
	m.succeeds(t, m.first, time.Minute, putOf("z", 0))
	if left := m.late.core.Ranges.Readers.Known(2); left.Epoch == m.first.core.Ranges.Readers.Known(2).Epoch {
		t.Errorf("the write has waited for %v", left)
	}
	m.snapshotPause = 0
	heal()
	m.converges(t)
}
