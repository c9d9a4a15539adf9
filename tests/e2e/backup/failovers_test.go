package backup

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/backup/datadir"
	"github.com/hawser-kv/hawser/backup/recovery"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// partialLoss is a cluster of five members with three replicas. Without its two victims, the range of
// "/z" has no quorum. The range before it and the meta group keep theirs.
type partialLoss struct {
	*testcluster.Cluster
	t                  *testing.T
	victims, survivors []*testcluster.Node
	// keys counts the acknowledged puts, each of which has a key of its own. revision is that of the last.
	keys, revision int64
	// unproven counts the puts after a crash of the sequencer, which may follow a lost write of "/z".
	unproven int64
}

func idOf(n *testcluster.Node) uint64 { return n.Inside().Core().NodeID }

// startPartialLoss starts a cluster whose ranges become inactive after so many ticks without a write.
func startPartialLoss(t *testing.T, idleTicks int) *partialLoss {
	l := &partialLoss{t: t, Cluster: startCluster(t, 5, testcluster.Options{
		Splits:    []string{"/z"},
		Configure: func(c *config.Config) { c.Replicas, c.ElectionTimeout = 3, 2*time.Second },
		Tune: func(c *node.CoreConfig) {
			c.Limits.IdleTicks = idleTicks
			c.Compactor.DelayTicks, c.Compactor.GraceTicks = 1, 1
		},
	})}
	admin := adminpb.NewAdminClient(l.Nodes[0].Client().ActiveConnection())
	ranges := must(admin.ListRanges(t.Context(), &adminpb.ListRangesRequest{}))(t).Ranges
	var spare []*testcluster.Node
	for _, n := range l.Nodes {
		holds := ranges[1].Desc.HasVoterOn(idOf(n))
		if holds && len(l.victims) < 2 {
			l.victims = append(l.victims, n)
			continue
		}
		l.survivors = append(l.survivors, n)
		if !holds {
			spare = append(spare, n)
		}
	}
	// A replica on a victim would keep the log of the first range from being truncated.
	for i, n := range l.victims {
		check(t, awaitJob(func(poll bool) (*adminpb.JobProgress, error) {
			return admin.MoveRange(t.Context(), &adminpb.MoveRangeRequest{RangeId: ranges[0].Desc.RangeId, FromNodeId: idOf(n), ToNodeId: idOf(spare[i]), Poll: poll})
		}))
	}
	return l
}

func (l *partialLoss) put(keys ...string) {
	c := l.survivors[0].Client()
	for _, key := range keys {
		testcluster.Wait(l.t, func() string { return "a put of " + key }, func() bool {
			put, err := c.Put(l.t.Context(), key, "v")
			if err == nil {
				l.revision = put.Header.Revision
			}
			return err == nil
		})
		l.keys++
	}
}

// putElsewhere writes to the range that keeps its quorum.
func (l *partialLoss) putElsewhere(count int64) {
	var keys []string
	for i := range count {
		keys = append(keys, fmt.Sprint("/a/", l.keys+i))
	}
	l.put(keys...)
}

func (l *partialLoss) putUnproven() {
	keys, revision := l.keys, l.revision
	l.put(fmt.Sprint("/b/", l.unproven))
	l.keys, l.revision = keys, revision
	l.unproven++
	l.awaitCuts()
}

// awaitCuts returns the cluster's revision once all survivors have heard of it.
func (l *partialLoss) awaitCuts() (revision int64) {
	c := l.survivors[0].Client()
	testcluster.Wait(l.t, func() string { return "the newest cut" }, func() bool {
		got, err := c.Get(l.t.Context(), "/a")
		if err != nil {
			return false
		}
		revision = got.Header.Revision
		return !slices.ContainsFunc(l.survivors, func(n *testcluster.Node) bool {
			heard, _ := n.Inside().Core().Frontier.Revision()
			return heard < revision
		})
	})
	return revision
}

func (l *partialLoss) transferTo(n *testcluster.Node) {
	testcluster.Wait(l.t, func() string { return "the sequencer to move" }, func() bool {
		leader := l.Leader()
		if leader != nil && leader != n {
			_, _ = leader.Client().MoveLeader(l.t.Context(), idOf(n)) // It is repeated.
		}
		return leader == n
	})
}

// transfer moves the sequencer to another survivor.
func (l *partialLoss) transfer() {
	l.transferTo(l.survivors[(slices.Index(l.survivors, l.Leader())+1)%len(l.survivors)])
}

// killVictims kills the first victim last, because it may have the sequencer. If a failover ended between the
// two kills, the range of "/z" would resolve the skipped revisions with its quorum, and so prove the next put.
func (l *partialLoss) killVictims() {
	for _, n := range slices.Backward(l.victims) {
		n.Kill()
	}
}

// loseSequencer writes "/z" and then other keys, and kills the victims while one of them has the sequencer.
func (l *partialLoss) loseSequencer(puts int64) {
	l.transferTo(l.victims[0])
	l.put("/z")
	l.putElsewhere(puts)
	l.awaitCuts()
	l.killVictims()
	l.awaitCuts()
}

// restartSurvivors kills them all, so it also replaces the sequencer.
func (l *partialLoss) restartSurvivors() {
	for _, n := range l.survivors {
		n.Kill()
	}
	l.Each(func(n *testcluster.Node) {
		if slices.Contains(l.survivors, n) {
			n.Restart()
		}
	})
	l.awaitCuts()
}

// compact waits until all survivors have removed the history of the first range.
func (l *partialLoss) compact(revision int64) {
	must(l.survivors[0].Client().Compact(l.t.Context(), revision))(l.t)
	for _, n := range l.survivors {
		testcluster.Wait(l.t, func() string { return "the GC threshold to rise" }, func() bool {
			return must(mvcc.ThresholdsIn(n.Inside().Core().DB))(l.t).Highest(nil, []byte("/z")) >= revision
		})
	}
}

// wantAllKept stops the survivors, as the guide says, and plans a recovery from them.
func (l *partialLoss) wantAllKept() {
	l.awaitCuts()
	var dirs []string
	for _, n := range l.survivors {
		n.Close()
		dirs = append(dirs, n.Dir())
	}
	plan := must(datadir.PlanRecovery(l.t.Context(), datadir.Local(dirs...), recovery.Options{Consent: risk.Consent{AllowLostWrites: l.unproven > 0}}))(l.t)
	defer plan.Close()
	if err := plan.Check(); err != nil || plan.Keys != l.keys || plan.Proven < l.revision || plan.Dropped < l.unproven {
		l.t.Errorf("the recovery keeps %d of %d keys, and proves revision %d of %d: %v", plan.Keys, l.keys, plan.Proven, l.revision, err)
	}
}

func TestRecoveryKeepsWritesAfterManyFailovers(t *testing.T) {
	const never = 1 << 30
	for name, c := range map[string]struct {
		idleTicks int
		short     bool
		run       func(*partialLoss)
	}{
		"crashes, transfers and a compaction": {never, true, func(l *partialLoss) {
			l.loseSequencer(300)
			l.putUnproven()
			l.transfer()
			l.compact(l.revision)
			for range 2 {
				l.restartSurvivors()
				l.putUnproven()
			}
		}},
		"one transfer after the crash": {never, false, func(l *partialLoss) {
			l.loseSequencer(300)
			l.transfer()
		}},
		"a compaction at a revision that a failover skipped": {never, false, func(l *partialLoss) {
			l.loseSequencer(10)
			l.compact(l.awaitCuts())
			l.restartSurvivors()
		}},
		"writes between transfers": {never, false, func(l *partialLoss) {
			l.transferTo(l.survivors[0])
			l.put("/z")
			l.putElsewhere(10)
			l.killVictims()
			for range 12 {
				l.putElsewhere(30)
				l.transfer()
			}
			l.putElsewhere(10)
			l.awaitCuts()
			l.restartSurvivors()
		}},
		"ranges that become inactive": {11, false, func(l *partialLoss) {
			l.loseSequencer(300)
			l.restartSurvivors()
			l.transfer()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && !c.short {
				t.Skip("make test-long runs it")
			}
			t.Parallel()
			l := startPartialLoss(t, c.idleTicks)
			c.run(l)
			l.wantAllKept()
		})
	}
}
