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
	// change it. An error that is a shortage (internal/capacity) says that nothing was staged
	// or changed for the entry: it is no fault, and Apply is called for it again.
	Apply(b *pebble.Batch, index, term uint64, data []byte) error
	// ApplyConfChange is Apply for an entry that has changed the configuration, which
	// is conf now. context is what its proposer added, and is no command.
	ApplyConfChange(b *pebble.Batch, index, term uint64, conf *raftpb.ConfState, context []byte) error
	// AppliedState appends the machine's part of the applied state, as of the
	// last Apply. It is written with index and term of the entries of each Apply
	// run, usually once a Ready.
	AppliedState(dst []byte) []byte
	// NeedsCommitted reports whether an entry is applied only when everything before it is committed to
	// the engine, because Apply reads there what they left. Who drives the group then calls BatchCommitted.
	NeedsCommitted(data []byte) bool
}

// Config says what a group is made of. Fields without a default are required.
type Config struct {
	// ID of the group: a range id, or 0 for the placement service.
	ID uint64
	// ReplicaID is this replica's Raft id, from 1.
	ReplicaID uint64
	// Log as loaded; the group owns it from now on.
	Log     *raftlog.Log
	Machine Machine
	// Logger gets what raft says, at debug level, and problems.
	Logger *zap.Logger
	// ElectionTicks without a word from its leader make a replica forget it; up
	// to as many again and it campaigns. Default 10.
	ElectionTicks int
	// Seed of the election timeouts. They follow from it, ID and ReplicaID, so
	// replicas of a group may share it.
	Seed uint64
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
	// under way. It must not block.
	LogLimit func() uint64
	// SlackTicks returns how many ticks beyond ElectionTicks another replica may be silent now, or
	// the disk may take. It must not block.
	SlackTicks func() int
	// Prefers reports whether a replica should lead rather than those for which it does not. It must
	// not block. Default: all are preferred.
	Prefers func(replica uint64) bool
	// Budget is the node's, for all its groups.
	Budget *raftlog.Budget
}
