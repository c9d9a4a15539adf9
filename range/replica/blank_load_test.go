package replica_test

import (
	"errors"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// reloadingRound is a round that allows nothing but Reload.
type reloadingRound struct {
	replica.Round
	reloaded bool
}

func (r *reloadingRound) Reload() { r.reloaded = true }

// A split may begin a replica just after New has found none. A Blank must not run its log, for
// it takes every entry for damage.
func TestBlankGivesWayToAReplicaThatHasJustBegun(t *testing.T) {
	n := &node{tb: t, id: 1, link: &instantLink{next: 2}}
	n.open()
	defer n.close()
	n.bootstrap(descriptor(1, "", "", 1, 1), 1)
	cfg := n.env()
	blank, err := replica.NewBlank(cfg, 1, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer blank.Close(nil)
	round := &reloadingRound{}
	if blank.Flush(nil, round); !round.reloaded {
		t.Error("it stays")
	}

	if err := n.db.Delete(durable.GroupKey(1, durable.KindDescriptor), nil); err != nil {
		t.Fatal(err)
	}
	if _, err := replica.NewBlank(cfg, 1, 1); !errors.Is(err, replica.ErrCorrupt) {
		t.Errorf("a log without a descriptor: %v", err)
	}
}

// sendingRound collects what a replica sends.
type sendingRound struct {
	replica.Round
	sent []*raftpb.Message
}

func (r *sendingRound) Send(msgs []*raftpb.Message) { r.sent = append(r.sent, msgs...) }
func (r *sendingRound) NeedSync()                   {}
func (r *sendingRound) OnDurable(fn func())         { fn() }

// A leader answers a rejected append with a snapshot of the whole range, and sends no entries
// until that is installed. A follower that applies a split a moment late must not cause that.
func TestBlankWaitsForItsSplitBeforeItAsksForASnapshot(t *testing.T) {
	const electionTicks = 5
	for name, c := range map[string]struct {
		previous  uint64
		wantTicks int
	}{
		"the first append after a split": {raftlog.InitialIndex, 2 * electionTicks},
		"an append to a new learner":     {raftlog.InitialIndex + 7, 0},
	} {
		t.Run(name, func(t *testing.T) {
			n := &node{tb: t, id: 1, link: &instantLink{next: 2}}
			n.open()
			defer n.close()
			env := n.env()
			env.ElectionTicks = electionTicks
			blank, err := replica.NewBlank(env, 2, 1)
			if err != nil {
				t.Fatal(err)
			}
			defer blank.Close(nil)
			from, to, term := new(uint64(2)), new(uint64(1)), new(uint64(2))
			round, batch := &sendingRound{}, n.db.NewBatch()
			defer batch.Close()
			ticks := 0
			for ; ticks < 10*electionTicks; ticks++ {
				blank.Handle(&raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: from, To: to, Term: term})
				blank.Handle(&raftpb.Message{Type: raftpb.MsgApp.Enum(), From: from, To: to, Term: term, Index: &c.previous, LogTerm: new(uint64(1))})
				blank.Flush(batch, round)
				blank.Flush(batch, round) // sends what waited for the first to be durable
				if slices.ContainsFunc(round.sent, (*raftpb.Message).GetReject) {
					break
				}
				blank.Tick()
			}
			if ticks != c.wantTicks {
				t.Errorf("it rejected the append after %d ticks, want %d", ticks, c.wantTicks)
			}
		})
	}
}
