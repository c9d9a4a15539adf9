package recovery

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// listener is a member that follows the cuts of a cluster with one range, and stores after each.
type listener struct {
	t       *testing.T
	cluster *placementpb.Bootstrap
	desc    *rangepb.RangeDescriptor
	db      *pebble.DB
	marks   *Marks
	// revision and last are R and m. resolved is that of its replica, or 0 without one.
	revision, last, resolved int64
	// writes counts the changes of rows.
	writes int
}

type countingWriter struct {
	pebble.Writer
	writes *int
}

func (w countingWriter) Set(key, value []byte, o *pebble.WriteOptions) error {
	*w.writes++
	return w.Writer.Set(key, value, o)
}

func (w countingWriter) Delete(key []byte, o *pebble.WriteOptions) error {
	*w.writes++
	return w.Writer.Delete(key, o)
}

func newListener(t *testing.T, resolved int64) *listener {
	l := &listener{t: t, cluster: meta.NewBootstrap(7, nil, nil), revision: 2, last: 2, resolved: resolved}
	l.desc = l.cluster.Ranges[0]
	l.db = survivorAt(t, 1, l.cluster, 2).DB.(*pebble.DB)
	l.restart()
	return l
}

func (l *listener) restart() {
	l.marks = new(Marks)
	check(l.t, l.marks.Load(l.db, func(uint64) (int64, bool) { return l.resolved, l.resolved > 0 }))
	l.cut(true)
}

func (l *listener) next(first bool) *placementpb.Cut {
	cut := &placementpb.Cut{First: first, Revision: l.revision, Marks: []*placementpb.Mark{{RangeId: l.desc.RangeId, Revision: l.last}}}
	if first {
		cut.Descriptors = []*rangepb.RangeDescriptor{l.desc}
	}
	return cut
}

func (l *listener) cut(first bool) {
	l.marks.Cut(l.next(first))
	_, err := l.marks.Store(countingWriter{l.db, &l.writes})
	check(l.t, err)
}

// idle passes revisions of other ranges.
func (l *listener) idle() {
	l.revision += 10
	l.cut(false)
}

func (l *listener) grant() {
	l.revision++
	l.last = l.revision
	l.cut(false)
}

// failOver skips some revisions, or none as a planned transfer does.
func (l *listener) failOver(gap int64) {
	l.revision += gap
	l.last = l.revision
	l.cut(true)
}

// rollBack runs release 0.7.0, which begins each run without marks and knows only the marks row.
func (l *listener) rollBack(run func()) {
	earlier, _ := readEarlier(l.db)
	l.marks = new(Marks)
	l.cut(true)
	run()
	check(l.t, l.db.DeleteRange(earlierPrefix, earlierEnd, pebble.NoSync))
	for id, marks := range earlier {
		check(l.t, (&earlierMarks{marks: marks}).write(l.db, id))
	}
	l.restart()
}

// proves returns how far a recovery finds a replica complete that has resolved a revision.
func (l *listener) proves(resolved int64) int64 {
	s, err := readSurvivor(Survivor{NodeID: 1, DB: l.db}, l.t.Errorf)
	check(l.t, err)
	d := l.cluster.Ranges[0]
	s.replicas = []*heldReplica{{on: s, applied: d, stages: []stage{{desc: d, resolved: resolved}}}}
	e, err := gather([]*survivor{s}, l.t.Errorf)
	check(l.t, err)
	return e.pieces[0].reach(0, false)
}

func TestStoppedRangeStaysProven(t *testing.T) {
	for name, c := range map[string]struct {
		then       func(*listener)
		holderOnly bool
	}{
		"failovers":       {then: func(l *listener) { l.failOver(5); l.idle() }},
		"restarts":        {then: func(l *listener) { l.revision += 5; l.last = l.revision; l.restart(); l.idle() }},
		"writes it lacks": {then: func(l *listener) { l.grant(); l.idle() }, holderOnly: true},
		"writes and failovers": {then: func(l *listener) {
			l.grant()
			l.idle()
			l.failOver(5)
			l.idle()
		}, holderOnly: true},
		"splits": {then: func(l *listener) {
			l.desc = &rangepb.RangeDescriptor{RangeId: l.desc.RangeId, Epoch: l.desc.Epoch + 1}
			l.failOver(5)
			l.idle()
		}},
		"a merge": {then: func(l *listener) {
			l.marks.Cut(&placementpb.Cut{Revision: l.revision, Removed: []uint64{l.cluster.Ranges[0].RangeId}})
			l.desc = &rangepb.RangeDescriptor{RangeId: 99, Epoch: 9}
			l.failOver(5)
		}, holderOnly: true},
	} {
		for _, holds := range []bool{true, false} {
			if c.holderOnly && !holds {
				continue
			}
			l := newListener(t, 0)
			for range 3 * maxEarlier {
				l.idle()
				l.grant()
				if holds {
					l.resolved = l.last
				}
			}
			stopped := l.last
			l.idle()
			want := l.revision
			for range 5 * maxEarlier {
				c.then(l)
			}
			l.rollBack(l.idle)
			earlier, err := readEarlier(l.db)
			check(t, err)
			if got, kept := l.proves(stopped), len(earlier[1]); got != want || kept > 2*maxEarlier {
				t.Errorf("%s, with a replica %t: complete up to %d, want %d, with %d earlier marks", name, holds, got, want, kept)
			}
		}
	}
}

func TestPlannedTransfersLeaveOneInterval(t *testing.T) {
	l := newListener(t, 0)
	for range 5 * maxEarlier {
		l.idle()
		l.failOver(0)
	}
	if got := l.proves(2); got != l.revision {
		t.Errorf("complete up to %d of %d", got, l.revision)
	}
}

func TestHealthyRangeWritesOnlyTheMarksRow(t *testing.T) {
	for _, holds := range []int64{0, 1} {
		l := newListener(t, holds)
		l.writes = 0
		for range 20 {
			l.resolved = holds * l.last
			l.idle()
			l.grant()
		}
		if l.writes != 40 {
			t.Errorf("with %d replicas, 40 cuts changed %d rows", holds, l.writes)
		}
	}
}

// Any revision that a failover skips, or that is granted while the node is down, may have changed the range.
func TestMarksProveNothingWrong(t *testing.T) {
	for seed := range uint64(20) {
		random, l := rand.New(rand.NewPCG(seed, 1)), newListener(t, int64(seed%2))
		changes := []int64{l.last}
		step := func() {
			switch random.IntN(5) {
			case 0:
				l.grant()
				changes = append(changes, l.last)
			case 1:
				changes = append(changes, l.revision+1, l.revision+2)
				l.failOver(2)
			case 2:
				l.failOver(0)
			default:
				l.idle()
			}
		}
		for range 40 {
			switch random.IntN(8) {
			case 0:
				l.rollBack(func() { step(); step(); step() })
			case 1:
				l.revision += 5
				l.last = l.revision - 2
				changes = append(changes, l.last)
				l.restart()
			default:
				step()
			}
		}
		for i, missed := range changes[1:] {
			if got := l.proves(changes[i]); got >= missed {
				t.Fatalf("seed %d: a replica at %d is complete up to %d, and lacks %d", seed, changes[i], got, missed)
			}
		}
	}
}

func TestDamagedEarlierMarksAreReportedAndRemoved(t *testing.T) {
	l := newListener(t, 2)
	check(t, l.db.Set(earlierKey(1), []byte("damaged"), pebble.NoSync))
	var m Marks
	if err := m.Load(l.db, nil); err == nil {
		t.Error("the damage is not reported")
	}
	_, err := m.Store(l.db)
	check(t, err)
	if earlier, err := readEarlier(l.db); len(earlier) > 0 || err != nil {
		t.Errorf("left %v, %v", earlier, err)
	}
}

// One range stopped at revision 5. The other has resolved 9 in a failover, and is compacted there.
func TestCompactionAtASkippedRevisionRemovesNoState(t *testing.T) {
	for name, c := range map[string]struct {
		log     []replica.LoggedCommand
		consent bool
	}{
		"no later change":     {[]replica.LoggedCommand{{Revision: 5, Effects: putOf("x")}, {Revision: 9}}, false},
		"a later write":       {[]replica.LoggedCommand{{Revision: 5}, {Revision: 8, Effects: putOf("x")}, {Revision: 9}}, true},
		"a later transaction": {[]replica.LoggedCommand{{Revision: 5}, {Revision: 8, Effects: putOf("x"), MetaIndex: 1}, {Revision: 9}}, true},
		"a truncated log":     {[]replica.LoggedCommand{{Revision: 9}}, true},
		"a merge":             {[]replica.LoggedCommand{{Epoch: 1, Revision: 5}, {Revision: 9}}, true},
	} {
		cluster := meta.NewBootstrap(7, [][]byte{[]byte("m")}, nil)
		healthy := cluster.Ranges[1]
		healthy.Epoch = 2
		s := survivorAt(t, 1, cluster, 5, cluster.Ranges...)
		s.Dir, s.cut = "n1", 9
		s.replicas[1].stages[0].resolved = 9
		for _, command := range c.log {
			if command.Epoch == 0 {
				command.Epoch = healthy.Epoch
			}
			check(t, s.replicas[1].take(&command, true))
		}
		db := s.DB.(*pebble.DB)
		b := db.NewBatch()
		check(t, errors.Join(mvcc.StageThresholds(b, db, mvcc.ThresholdsWithin(healthy.Start, nil, 9, 0), 0), b.Commit(pebble.NoSync)))
		e, err := gather([]*survivor{s}, t.Errorf)
		check(t, err)
		p := &Plan{evidence: e}
		check(t, p.chooseRevision())
		if err := p.Check(); p.Consistent != 5 || risk.Needs(err, risk.KeepNewest) != c.consent {
			t.Errorf("%s: consistent up to %d, and the check says: %v", name, p.Consistent, err)
		}
	}
}

// The source has a Resolve in its log, and does not know that it is committed.
func TestResolveThatAnotherReplicaHasAppliedIsProof(t *testing.T) {
	for otherTerm, want := range map[uint64]int64{3: 9, 2: 5} {
		cluster := meta.NewBootstrap(7, nil, nil)
		d := cluster.Ranges[0]
		source, other := survivorAt(t, 1, cluster, 5, d), survivorAt(t, 2, cluster, 9, d)
		source.replicas[0].lastTerm = 3
		other.replicas[0].lastTerm, other.replicas[0].appliedResolved = otherTerm, 9
		check(t, source.replicas[0].take(&replica.LoggedCommand{Epoch: d.Epoch, Revision: 9}, false))
		e, err := gather([]*survivor{source, other}, t.Errorf)
		check(t, err)
		if _, proven, err := e.prefix(); proven != want || err != nil {
			t.Errorf("the other log ends in term %d: proven to %d, want %d (%v)", otherTerm, proven, want, err)
		}
	}
}
