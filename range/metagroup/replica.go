// Package metagroup lets the store drive a node's replica of the meta group: the Raft group on one
// side, the placement service on the other.
//
// It must never interpret an entry.
package metagroup

import (
	"cmp"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/store"
)

// Service is the state machine's side of the group: *placement.Member.
type Service interface {
	Follow()
	Drive()
	Confirmed(readContext []byte)
	Tick()
}

// Config says what a Replica connects. Its functions run on the store's worker.
type Config struct {
	Group   *raftgroup.Group
	Service Service
	// Restored has the state machine read its rows again, after a snapshot that ends at (index, term).
	Restored func(index, term uint64) error
	// Changed is called by New and after each round, when the group's state may have changed.
	Changed func()
	// LeaderCommitted takes an index that a message has shown to be committed.
	LeaderCommitted func(index uint64)
	// ReplicaOf returns the replica id of a node, 0 if it has none.
	ReplicaOf func(nodeID uint64) uint64
	// DiskStalled reports whether the node should give up leadership because of its disk.
	DiskStalled func() bool
	// Explain adds advice to an error that stops the store.
	Explain func(error) error
	Logger  *zap.Logger
}

// Replica is the meta group's member of the store.
type Replica struct {
	cfg    Config
	group  *raftgroup.Group
	raft   *raftgroup.Driver
	failed error
	// unread: a snapshot is in the engine, and a shortage keeps the group from reading it.
	unread bool
	// again installs a snapshot that a shortage has kept out of the engine: with the next tick.
	// tries counts how often.
	again func()
	tries int
}

// New returns a replica that the store may load after UseCarrier.
func New(cfg Config) *Replica {
	cfg.Changed() // the term of a vote that was given before the restart counts
	return &Replica{cfg: cfg, group: cfg.Group}
}

// UseCarrier says how snapshots travel.
func (m *Replica) UseCarrier(c raftgroup.Carrier) { m.raft = raftgroup.NewDriver(m.group, c) }

// Handle takes Raft messages; Flush asks the placement service what it wants.
func (m *Replica) Handle(ev any) {
	switch ev := ev.(type) {
	case *raftpb.Message, raftgroup.Received, raftgroup.Sent:
		if err := m.raft.Handle(ev); err != nil {
			m.cfg.Logger.Debug("meta group: message dropped", zap.Error(err))
		} else if msg, ok := ev.(*raftpb.Message); ok {
			m.cfg.LeaderCommitted(raftgroup.CommittedAtSender(msg))
		}
	case replica.Postponed:
		if m.tries++; m.tries == 1 {
			m.cfg.Logger.Warn("failed to install a meta group snapshot; retrying", zap.Error(ev.Err))
		}
		m.again = ev.Again
	case replica.Replaced:
		if m.tries = 0; m.check(ev.Err) {
			m.installed()
		}
	case replica.Unreachable:
		m.check(m.group.ReportUnreachable(ev.ReplicaID))
	case replica.NodeGone:
		if id := m.cfg.ReplicaOf(ev.NodeID); id != 0 {
			m.check(m.group.ReplicaGone(id, !ev.Back))
		}
	case nil:
	default:
		panic(fmt.Sprintf("metagroup: inbox item %T", ev))
	}
}

// check keeps an error for the next Flush, which stops the store, and reports whether there was none.
func (m *Replica) check(err error) bool {
	m.failed = cmp.Or(err, m.failed)
	return err == nil
}

// installed has the group go on from a snapshot, if that can be read by now.
func (m *Replica) installed() {
	err := m.group.Installed(m.cfg.Restored)
	if m.unread = shortage.Is(err); !m.unread {
		m.failed = err
	}
}

// Flush gives the service and the group their turns until neither wants more.
func (m *Replica) Flush(r *store.Round) {
	m.cfg.Service.Follow() // before a vote leaves with this round
	m.check(m.raft.Begin(r))
	for m.failed == nil {
		if r.Batch.Len() >= raftgroup.MaxBatchBytes {
			r.Again() // the rest belongs to another batch
			break
		}
		m.cfg.Service.Drive()
		if !m.group.HasReady() {
			break
		}
		work, err := m.raft.Advance(r.Batch, r)
		if !m.check(err) {
			break
		}
		for _, rs := range work.ReadStates {
			m.cfg.Service.Confirmed(rs.RequestCtx)
		}
	}
	if m.failed != nil {
		// Without the meta group nothing can be ordered: the node stops.
		r.FailStore(m.cfg.Explain(m.failed))
		return
	}
	m.cfg.Changed()
}

// Tick passes one tick.
func (m *Replica) Tick() {
	if m.unread {
		m.installed()
	}
	if again := m.again; again != nil {
		m.again = nil
		again()
	}
	m.check(m.group.Tick())
	if m.cfg.DiskStalled() {
		// In order (placement.Service.Transfer) it would wait for this disk.
		if heir, _, caughtUp := m.group.Heir(0); caughtUp {
			m.check(m.group.TransferLeader(heir))
		}
	}
	m.cfg.Service.Tick()
}

// WantsTicks is always true: the meta group never sleeps.
func (m *Replica) WantsTicks() bool { return true }

// Close has nothing to answer: requests to the sequencer wait in placement/client.
func (m *Replica) Close(error) {}
