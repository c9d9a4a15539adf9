package raftgroup

import (
	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/range/raftlog"
)

// Machine is the state machine of a group: a range, or the placement service.
// It is deterministic. Its errors are faults: the group stops.
type Machine interface {
	// Apply stages the effects of one committed entry into b. It is called in
	// log order, once an index. data is empty for the entry with which a leader
	// begins its term. It belongs to the log: the machine may keep it and may not
	// change it. An error that is a shortage (range/shortage) says that nothing was staged
	// or changed for the entry: it is no fault, and Apply is called for it again.
	Apply(b *pebble.Batch, index, term uint64, data []byte) error
	// ApplyConfChange is Apply for an entry that has changed the configuration, which
	// is conf now. context is what its proposer added, and is no command.
	ApplyConfChange(b *pebble.Batch, index, term uint64, conf *raftpb.ConfState, context []byte) error
	// AppliedState appends the machine's part of the applied state, as of the
	// last Apply. It is written with index and term of the entries of each Apply
	// run, usually once a Ready.
	AppliedState(dst []byte) []byte
}

// Settler is a Machine with entries that are applied only when everything before
// them is committed to the engine, because Apply reads there what they left. Who
// drives its group calls BatchCommitted.
type Settler interface {
	Machine
	// NeedsCommitted says whether an entry is one of these.
	NeedsCommitted(data []byte) bool
}

// Restorer is a Machine whose group goes on after a snapshot (Group.Installed).
type Restorer interface {
	Machine
	// Restored says that the rows of the group, and the data of the machine, were
	// replaced by those of a snapshot that ends with the entry at (index, term). The
	// machine reads its state again.
	Restored(index, term uint64) error
}

// Config says what a group is made of. ID, ReplicaID, Log and Machine have no
// defaults.
type Config struct {
	// ID of the group: a range id, or 0 for the placement service.
	ID uint64
	// ReplicaID is this replica's Raft id, from 1.
	ReplicaID uint64
	// Log as loaded; the group owns it from now on.
	Log     *raftlog.Log
	Machine Machine
	// Logger gets what raft says, at debug level, and problems. Default: none.
	Logger *zap.Logger
	// ElectionTicks without a word from its leader make a replica forget it; up
	// to as many again and it campaigns. Default 10.
	ElectionTicks int
	// Seed of the election timeouts. They follow from it, ID and ReplicaID, so
	// replicas of a group may share it.
	Seed uint64
	// HeartbeatTicks between two heartbeats of a leader. Default 1.
	HeartbeatTicks int
	// KeepEntries and KeepBytes bound what a replica keeps of its applied log for
	// others that are close behind; a leader keeps what the slowest of them needs
	// beyond that. What all replicas are known to have is not kept. Defaults 256 entries,
	// 256 KiB.
	KeepEntries, KeepBytes uint64
	// MaxLogBytes bounds what a leader keeps for the slowest: whoever needs more gets
	// a snapshot. While one is under way it may be four times as much. Default
	// 16 MiB.
	MaxLogBytes uint64
	// LogLimit raises that bound: it returns the size up to which the log is cheaper to send than
	// a snapshot, or 0 for none. Otherwise only Budget bounds the log while a snapshot is
	// under way. It must not block. May be nil.
	LogLimit func() uint64
	// SlackTicks returns how many ticks beyond ElectionTicks another replica may be silent now, or
	// the disk may take. It must not block. May be nil.
	SlackTicks func() int
	// Budget is the node's, for all its groups. nil: no bound.
	Budget *raftlog.Budget
	// Snapshots: the host sends and installs them (Work.Snapshots, Work.Install). Machine
	// is a Restorer, or the host loads the group anew instead of calling Installed. Else
	// raft is told that there are none for now, and one that arrives is refused with
	// ErrSnapshot.
	Snapshots bool
}

func (c *Config) ensureDefaults() {
	if c.Logger == nil {
		c.Logger = zap.NewNop()
	}
	if c.ElectionTicks == 0 {
		c.ElectionTicks = defaultElection
	}
	if c.HeartbeatTicks == 0 {
		c.HeartbeatTicks = defaultHeartbeat
	}
	if c.KeepEntries == 0 {
		c.KeepEntries = defaultKeep
	}
	if c.KeepBytes == 0 {
		c.KeepBytes = defaultKeepBytes
	}
	if c.MaxLogBytes == 0 {
		c.MaxLogBytes = defaultMaxLog
	}
}
