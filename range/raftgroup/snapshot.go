package raftgroup

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/range/raftlog"
)

// Snapshots. The group says when one is wanted and when one is to be installed; the
// data is its host's.
//
//	leader    Ready: Work.Snapshots ─► host: view once the batch is committed, stream
//	          ReportSnapshot ◄──────── host: the receiver has it, or nothing more comes
//	receiver  Step(MsgSnap) ◄───────── host: everything is received and checked
//	          Ready: Work.Install ───► host: sync what is committed, then ingest in one step
//	          Installed ◄───────────── host: it is durable
//
// Between Install and Installed the group stages nothing: its rows are being
// replaced. It goes on hearing messages. A crash before the ingest leaves the replica
// as it was, and nobody was told anything; after it, the replica is as the snapshot.

// Install is a snapshot to be installed.
type Install struct {
	// Snapshot as it was stepped: its Data is the host's.
	Snapshot *raftpb.Snapshot
	// Rows are those of the replica's own Raft state, in the order of their keys. They
	// go into the ingest, with the rows of the group that came with the snapshot, and
	// take the place of everything the group had.
	Rows []raftlog.Row
}

// restoring is a snapshot on its way into the engine.
type restoring struct {
	message *raftpb.Message // MsgStorageAppend
	hs      raftlog.HardState
	phase   restorePhase
}

type restorePhase int

const (
	restoreHeld   restorePhase = iota // entries before it are still to be applied
	restoreHanded                     // the host installs it
	restoreDone                       // what raft asked for with it is still to be done
)

// restore begins with a snapshot that raft takes with a MsgStorageAppend. hs is the
// HardState that is staged.
func restore(m *raftpb.Message, hs raftlog.HardState) *restoring {
	if m.Term != nil {
		hs.Term, hs.Vote = m.GetTerm(), m.GetVote()
	}
	return &restoring{message: m, hs: hs}
}

// installing says that the host is at work and nothing may be staged.
func (r *restoring) installing() bool { return r != nil && r.phase == restoreHanded }

// hand returns what the host is to install, once: when everything before it is done.
func (r *restoring) hand(group uint64) *Install {
	if r == nil || r.phase != restoreHeld {
		return nil
	}
	md := r.message.GetSnapshot().GetMetadata()
	r.phase = restoreHanded
	return &Install{
		Snapshot: r.message.GetSnapshot(),
		Rows:     raftlog.RestoredRows(group, md.GetIndex(), md.GetTerm(), r.hs),
	}
}

// Installed says that the snapshot of the last Work.Install is in the engine, durably.
// restored has the machine read its state again, as of the entry at (index, term). Call Ready after it. After a shortage (internal/capacity) nothing has changed, and it is to be
// called again. Another error is damage of this group, which has stopped.
func (g *Group) Installed(restored func(index, term uint64) error) (err error) {
	if g.failed != nil {
		return g.failed
	}
	if !g.restoring.installing() {
		panic(fmt.Sprintf("raftgroup: group %d: no snapshot is being installed", g.id))
	}
	defer g.guard(&err)
	r := g.restoring
	md := r.message.GetSnapshot().GetMetadata()
	err = g.log.Restored(md.GetIndex(), md.GetTerm(), r.hs)
	if err == nil {
		err = restored(md.GetIndex(), md.GetTerm())
	}
	if err != nil {
		err = fmt.Errorf("install snapshot: %w", err)
		if shortage.Is(err) {
			return err
		}
		return g.fail(err)
	}
	g.configure(md.GetConfState())
	g.durableApplied = max(g.durableApplied, md.GetIndex())
	g.durableCommit = max(g.durableCommit, md.GetIndex())
	g.uncommitted = false
	r.phase, g.dirty = restoreDone, true
	return nil
}

// Restoring returns the snapshot that raft has taken and that is not installed yet,
// nil if there is none. A snapshot that was stepped and is not here after the next
// Ready was of no use to raft.
func (g *Group) Restoring() *raftpb.Snapshot {
	if g.restoring == nil || g.restoring.phase == restoreDone {
		return nil
	}
	return g.restoring.message.GetSnapshot()
}

// ReportSnapshot says what became of a snapshot that a Work asked for: the receiver has
// installed it, or had no use for it; or it never will. Until then raft sends that
// replica nothing, and the log behind the snapshot is kept, so every request ends with a
// report.
func (g *Group) ReportSnapshot(replica uint64, ok bool) error {
	status := raft.SnapshotFailure
	if ok {
		status = raft.SnapshotFinish
	}
	g.sending = slices.DeleteFunc(g.sending, func(id uint64) bool { return id == replica })
	g.marks.snapshotEnded(g.committed)
	return g.give(func() error { g.rn.ReportSnapshot(replica, status); return nil })
}
