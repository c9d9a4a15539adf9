package raftgroup

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// Work says what to do about the rows that a Ready staged.
type Work struct {
	// Send to peers; they may leave at once, even before the batch is committed.
	Send []*raftpb.Message
	// NeedsSync: the batch must be synced before this Work is durable. When it
	// is false and WhenDurable is not empty, this Work is durable as soon as the
	// Works before it are.
	NeedsSync bool
	// WhenDurable holds raft's answers, to peers and to itself, that promise
	// what the batch holds, and a candidate's requests for votes. Pass the Work to Durable when it is durable.
	WhenDurable []*raftpb.Message
	// Applied: entries were applied; the batch holds their effects.
	Applied bool
	// ReadStates answer ReadIndex: leadership was confirmed after it was asked.
	ReadStates []raft.ReadState
	// Snapshots are messages (MsgSnap) to replicas that need one. The host takes a
	// view once the batch is committed, says in the message of which index it is
	// (raftlog.ReadMetadata), sends data and message, and calls ReportSnapshot at the
	// end, whatever happens.
	Snapshots []*raftpb.Message
	// Urgent are the replicas whose snapshots, asked for in this Work or an earlier one, a quorum
	// now waits for. Each snapshot is named once.
	Urgent []uint64
	// Install is a snapshot to be installed, once the batch is committed and
	// everything before is synced: nil if there is none. Nothing more is staged until
	// Installed.
	Install *Install

	// appliedIndex is what is applied with the batch, and so with every sync that
	// covers it; written is the commit index in its newest HardState row.
	appliedIndex, written uint64
}

// MaxBatchBytes is the size of a batch beyond which Ready stages nothing more. What
// one step stages comes on top: the entries that were proposed since the last Ready,
// which whoever proposes keeps to about as much, and one page of committed entries;
// one entry is always staged, however large. The engine takes 4 GiB.
const MaxBatchBytes = 64 << 20

// HasReady says whether Ready may have something to do.
func (g *Group) HasReady() bool { return g.failed == nil && g.dirty && !g.restoring.installing() }

// Ready stages everything raft wants written or applied into b: log rows, hard
// state, the effects of committed entries with the applied state, and the
// truncation of the log. It goes on until raft has nothing more that can be
// done before something is durable, or until b has MaxBatchBytes: then HasReady
// is still true and the rest belongs to another batch.
//
// An error is a fault: the group has stopped. If it wraps raftlog.ErrCorrupt, or
// ErrApply from a Machine that staged nothing for the entry it refused, it
// concerns this group alone: its rows in b are a whole prefix of what raft
// wanted. After any other error b must not be committed.
func (g *Group) Ready(b *pebble.Batch) (w Work, err error) {
	if !g.HasReady() {
		return Work{}, g.failed
	}
	defer g.guard(&err)
	if err := g.stage(b, &w); err != nil {
		return Work{}, g.fail(err)
	}
	w.Send = append(w.Send, g.own...)
	g.own = nil
	g.announceFirstIndex(w.Send)
	w.Urgent = g.newlyUrgent(w.Snapshots)
	w.appliedIndex, _ = g.log.Applied()
	w.written = g.log.WrittenCommit()
	if w.NeedsSync {
		g.unsynced++
		g.committing = w.written
	}
	if len(g.held) == 0 {
		w.Install = g.restoring.hand(g.id)
	}
	return w, nil
}

// stage has raft say what it wants until that is all, or b is full, and then does what
// follows from it.
func (g *Group) stage(b *pebble.Batch, w *Work) (err error) {
	if r := g.restoring; r != nil && r.phase == restoreDone {
		g.restoring = nil
		if _, err := g.append(b, r.message, w); err != nil {
			return err
		}
	}
	full := false
	for again := true; again; {
		if full = b.Len() >= g.maxBatch; full {
			break
		}
		if again, err = g.hear(b, w); err != nil {
			return err
		}
	}
	g.dirty = full
	if w.Applied || g.cut.due && g.restoring == nil && g.cut.isLong(g.log) {
		if err := g.truncate(b); err != nil {
			return err
		}
	}
	return g.Sleep.ready(b, w)
}

// hear takes what raft wants now. It reports whether raft may want more at once.
func (g *Group) hear(b *pebble.Batch, w *Work) (again bool, err error) {
	if g.restoring != nil { // entries before the snapshot are left
		_, err := g.applyHeld(b, w)
		return false, err
	}
	if !g.rn.HasReady() { // as after most acknowledgements; even an empty Ready allocates
		return g.applyHeld(b, w)
	}
	rd := g.rn.Ready()
	before := g.raftState
	g.follow(rd.SoftState, rd.HardState)
	if err := g.noteAbandoned(b, before); err != nil {
		return false, err
	}
	w.ReadStates = append(w.ReadStates, rd.ReadStates...)
	if len(w.Send) == 0 {
		// raft has given up the array. Send reuses the part before its storage messages, behind the loop.
		n := slices.IndexFunc(rd.Messages, func(m *raftpb.Message) bool { return raft.IsLocalMsgTarget(m.GetTo()) })
		if n < 0 {
			n = len(rd.Messages)
		}
		w.Send = rd.Messages[:0:n]
	}
	for _, m := range rd.Messages {
		switch m.GetTo() {
		case raft.LocalAppendThread:
			if m.GetSnapshot() != nil {
				g.restoring = restore(m, g.log.HardState())
				continue
			}
			stepped, err := g.append(b, m, w)
			if err != nil {
				return false, err
			}
			again = again || stepped
		case raft.LocalApplyThread:
			g.held = append(g.held, m)
		default:
			w.post(m)
		}
	}
	more, err := g.applyHeld(b, w)
	return again || more, err
}

// follow takes what raft says of itself; nil is no news.
func (g *Group) follow(soft *raft.SoftState, hard *raftpb.HardState) {
	if soft != nil {
		if soft.RaftState != g.state {
			g.election.restart()
		}
		if leads := soft.RaftState == raft.StateLeader; leads != g.IsLeader() {
			g.Sleep.restart()
			g.changePending = false
		}
		g.lead, g.state = soft.Lead, soft.RaftState
		if g.lead != raft.None {
			g.election.pledged = 0
			g.election.heard()
		}
	}
	if raft.IsEmptyHardState(hard) {
		return
	}
	if hard.GetTerm() != g.term || hard.GetVote() != g.vote {
		g.election.restart()
		if v := hard.GetVote(); v != raft.None && v != g.replica {
			g.election.voted()
		}
	}
	g.term, g.vote, g.committed = hard.GetTerm(), hard.GetVote(), hard.GetCommit()
}

// noteAbandoned records the uncommitted entries of a leader that has just stepped down for lack of a quorum.
func (g *Group) noteAbandoned(b *pebble.Batch, before raftState) error {
	if !before.IsLeader() || g.IsLeader() || g.term != before.term {
		return nil
	}
	if last, _ := g.log.LastIndex(); last <= g.committed {
		return nil
	}
	return g.log.StageAbandoned(b, raftlog.Abandoned{Term: g.term, After: g.committed})
}

// post puts a message to another replica where it belongs.
func (w *Work) post(m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgSnap:
		w.Snapshots = append(w.Snapshots, m)
	case raftpb.MsgVote:
		// raft would let it leave at once. But the others may elect a candidate before its
		// disk has its own vote: after a crash it would begin the term again, with other
		// entries under the same numbers. And a vote that it was given for entries that the
		// crash took would count for what is left.
		w.WhenDurable = append(w.WhenDurable, m)
	case raftpb.MsgReadIndex, raftpb.MsgTransferLeader:
		// The group was asked while it led, as it thought, and raft forwards that to the next
		// leader. Who asked has nothing from that one.
	default:
		if !isUnanswered(m) {
			w.Send = append(w.Send, m)
		}
	}
}

// append stages what a MsgStorageAppend asks for, but for its snapshot. It reports
// whether it gave raft its answers already.
func (g *Group) append(b *pebble.Batch, m *raftpb.Message, w *Work) (stepped bool, err error) {
	needsSync := len(m.GetEntries()) > 0
	if needsSync {
		g.idleTicks = 0
	}
	if err := g.log.Append(b, m.GetEntries()); err != nil {
		return false, err
	}
	if m.Term != nil {
		staged, err := g.log.SetHardState(b, raftlog.HardState{Term: m.GetTerm(), Vote: m.GetVote(), Commit: m.GetCommit()})
		if err != nil {
			return false, err
		}
		needsSync = needsSync || staged
	}
	if !needsSync && g.unsynced == 0 && !w.NeedsSync {
		// All that these answers promise is durable already.
		for _, r := range m.GetResponses() {
			if r.GetTo() == g.replica {
				g.mustStep(r)
				stepped = true
			} else {
				w.Send = append(w.Send, r)
			}
		}
		return stepped, nil
	}
	w.NeedsSync = w.NeedsSync || needsSync
	w.WhenDurable = adopt(w.WhenDurable, m.GetResponses())
	return false, nil
}

// adopt appends messages whose array nobody else uses any more.
func adopt(to, msgs []*raftpb.Message) []*raftpb.Message {
	if len(to) == 0 {
		return msgs
	}
	return append(to, msgs...)
}

// Durable is called when a Work is durable, in the order of the Works, and for
// every Work that has NeedsSync or WhenDurable. It returns the answers to peers
// that may leave now. Call Ready after it.
func (g *Group) Durable(w Work) (send []*raftpb.Message, err error) {
	if g.failed != nil {
		return nil, g.failed
	}
	defer g.guard(&err)
	if w.NeedsSync {
		if g.unsynced == 0 {
			panic(fmt.Sprintf("raftgroup: group %d: more durable works than there are", g.id))
		}
		g.unsynced--
		// Only a sync that was asked for with this batch, or after it, is known
		// to cover it. Without NeedsSync the answers wait for the syncs of
		// batches before this one, and what this one applied for the next.
		g.durableApplied = max(g.durableApplied, w.appliedIndex)
		g.durableCommit = max(g.durableCommit, w.written)
		g.stalledTicks = 0
		g.dirty = g.dirty || len(g.held) > 0 || g.Sleep.waits()
	}
	for _, m := range w.WhenDurable {
		if m.GetTo() == g.replica {
			quiet := !g.dirty && g.changesNothing(m)
			g.mustStep(m)
			g.dirty = !quiet
			if invariants.Enabled && quiet && g.rn.HasReady() {
				invariants.Failf("ready: group %d has work after %v", g.id, m)
			}
		} else {
			send = append(send, m)
		}
	}
	return send, nil
}

// changesNothing reports whether one of raft's own answers needs no Ready. Entries that have become
// durable give raft work only if they are committed already.
func (g *Group) changesNothing(m *raftpb.Message) bool {
	applied, _ := g.log.Applied()
	return m.GetType() == raftpb.MsgStorageAppendResp && m.GetSnapshot() == nil && g.restoring == nil && applied >= g.committed
}

// mustStep gives raft one of its own answers. raft refuses one only when this
// replica has left the configuration, and then it does not matter.
func (g *Group) mustStep(m *raftpb.Message) {
	g.dirty = true
	if err := g.rn.Step(m); err != nil && !errors.Is(err, raft.ErrStepPeerNotFound) {
		panic(fmt.Sprintf("raftgroup: group %d: raft refuses its own %s: %v", g.id, m.GetType(), err))
	}
}

// fail makes a fault of this group stick.
func (g *Group) fail(err error) error {
	g.failed = fmt.Errorf("group %d: %w", g.id, err)
	return g.failed
}
