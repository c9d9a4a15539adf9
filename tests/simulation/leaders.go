package simulation

import (
	"errors"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
)

// leaderPlan returns the settings of the nodes' balancers.
func (w *world) leaderPlan() planner.Config {
	if !w.opt.Balance {
		return planner.Config{Interval: 24 * time.Hour}
	}
	return planner.Config{Interval: time.Second, Pause: 200 * time.Millisecond, Calm: time.Second}
}

// probeDisk waits while the node's disk is stalled. It syncs nothing, so a crash loses no less.
func (n *simNode) probeDisk(t *background.Task) {
	for n.slowUntil > n.w.time.now {
		if !t.Sleep(tickInterval) {
			return
		}
	}
}

// transfer has the leader of a range of the node hand it over, wherever it is.
func (w *world) transfer(n *simNode) {
	ranges := n.core.Ranges.Loaded()
	if len(ranges) == 0 || w.opt.NoTransfers {
		return
	}
	id, to := ranges[w.rng.IntN(len(ranges))], uint64(w.rng.IntN(len(w.nodes)+1))
	for _, at := range w.nodes {
		if !at.up() {
			continue
		}
		if w.opt.Plant == HandedOverUndrained {
			w.snatch(at, id)
			continue
		}
		at.core.Ranges.Leaders.Transfer(id, to, func(err error) {
			if err == nil {
				w.stats.Transferred++
			}
		})
	}
}

// moveSequencer has the sequencer go to some node, or to the one that it chooses.
func (w *world) moveSequencer() {
	if w.opt.NoTransfers {
		return
	}
	to := uint64(w.rng.IntN(len(w.nodes) + 1))
	for _, at := range w.nodes {
		if !at.up() || at.core.Meta.Leader() != at.id() {
			continue
		}
		asked := false
		at.core.Placement.Transfer(to, func(err error) {
			// A node that has no sequencer yet answers at once.
			if err == nil && asked {
				w.stats.Departed++
			}
		})
		asked = true
	}
}

// leave has the node hand over what it leads, as a server does before it stops, and restarts it.
func (n *simNode) leave() {
	restart := func() {
		n.w.stats.Crashes++
		n.w.failedIf(n.crashNoticed(deathNoticed))
	}
	n.tasks.group.Go(func(t *background.Task) {
		if n.core.Leaders.Leave(t) && !t.Stopped() {
			n.w.stats.Left++
			n.after(0, restart) // a task cannot stop its own runtime
		}
	})
	n.after(leaveWithin, restart)
}

// leaveWithin is how long a node waits for others to take over.
const leaveWithin = 2 * time.Second

// snatch has the next node campaign for a range that this one leads, whatever its leader
// has in its hands (HandedOverUndrained).
func (w *world) snatch(n *simNode, id uint64) {
	n.core.Store.Post(id, &replica.AskStatus{Done: func(s replica.Status, err error) {
		if err != nil || s.Raft.State != raft.StateLeader {
			return
		}
		heir := w.nodes[(n.index+1)%len(w.nodes)]
		heir.core.Store.Post(id, &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(),
			From: new(n.id()), To: new(heir.id()), Term: new(s.Raft.Term)})
	}})
}

// undrained is what a leader says of the writes in its hands when it has handed its range
// over: that nothing came of them (HandedOverUndrained).
func (w *world) undrained(err error) error {
	var re *rangepb.Error
	if w.opt.Plant == HandedOverUndrained && errors.As(err, &re) && re.Kind == rangepb.Unknown {
		return &rangepb.Error{Kind: rangepb.Dropped, RangeID: re.RangeID, Err: re.Err}
	}
	return err
}
