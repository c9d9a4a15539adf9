package node

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/contact"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/shortage"
	"github.com/hawser-kv/hawser/range/store"
)

// metaMember is the meta group's member as the store drives it: the Raft group
// on one side, the placement service on the other.
type metaMember struct {
	core   *Core
	group  *raftgroup.Group
	raft   *raftgroup.Driver
	member *placement.Member
	failed error
	// unread: a snapshot is in the engine, and a shortage keeps the group from reading it.
	unread bool
	// again installs a snapshot that a shortage has kept out of the engine: with the next tick.
	// tries counts how often.
	again func()
	tries int
}

// metaPart names the meta group's rows in errors.
const metaPart = "meta group"

// openMeta opens the meta group before the store does: without it nothing can
// be ordered, and the node does not start.
func (c *Core) openMeta() (*metaMember, error) {
	load := raftlog.LoadBlank
	if c.founding.bootstrapsMeta(c.NodeID) {
		load = raftlog.Load
	}
	log, err := load(c.DB, keys.MetaGroupID)
	if err != nil {
		return nil, err
	}
	g, err := raftgroup.New(c.metaConfig(log))
	if err != nil {
		return nil, err
	}
	// The term of a vote that was given before the restart counts (client.Config.MetaTerm).
	c.Meta.set(g)
	return &metaMember{core: c, group: g, member: placement.NewMember(c.Placement, g)}, nil
}

func (c *Core) metaConfig(log *raftlog.Log) raftgroup.Config {
	return raftgroup.Config{
		ID: keys.MetaGroupID, ReplicaID: c.founding.metaReplica(c.NodeID), Log: log, Machine: c.Placement, Logger: c.log,
		ElectionTicks: c.cfg.ElectionTicks, Seed: c.cfg.Seed, Snapshots: c.peers != nil,
		KeepEntries: c.cfg.KeepEntries, MaxLogBytes: c.cfg.MaxLogBytes,
		SlackTicks: func() int { return c.Store.SlackTicks() }, // the store opens later
	}
}

// Handle takes Raft messages; Flush asks the placement service what it wants.
func (m *metaMember) Handle(ev any) {
	switch ev := ev.(type) {
	case *raftpb.Message, raftgroup.Received, raftgroup.Sent:
		if err := m.raft.Handle(ev); err != nil {
			m.core.log.Debug("meta group: message dropped", zap.Error(err))
		} else if msg, ok := ev.(*raftpb.Message); ok {
			known := &m.core.Meta.leaderCommitted
			known.Store(max(known.Load(), raftgroup.CommittedAtSender(msg)))
		}
	case replica.Replaced:
		switch {
		case ev.Again != nil:
			if m.tries++; m.tries == 1 {
				m.core.log.Warn("failed to install a meta group snapshot; retrying", zap.Error(ev.Err))
			}
			m.again = ev.Again
		case ev.Err != nil:
			m.failed = ev.Err
		default:
			m.tries = 0
			m.installed()
		}
	case replica.Unreachable:
		if err := m.group.ReportUnreachable(ev.ReplicaID); err != nil {
			m.failed = err
		}
	case replica.NodeGone:
		if id := m.core.Members.List().MetaReplica(ev.NodeID); id != 0 {
			if err := m.group.ReplicaGone(id, !ev.Back); err != nil {
				m.failed = err
			}
		}
	case nil:
	default:
		panic(fmt.Sprintf("node: meta group: inbox item %T", ev))
	}
}

// installed has the group go on from a snapshot, if that can be read by now.
func (m *metaMember) installed() {
	err := m.group.Installed()
	if m.unread = shortage.Is(err); !m.unread {
		m.failed = err
	}
}

// Flush gives the service and the group their turns until neither wants more.
func (m *metaMember) Flush(r *store.Round) {
	m.member.Follow() // before a vote leaves with this round
	if err := m.raft.Begin(r); err != nil {
		m.failed = err
	}
	for m.failed == nil {
		if r.Batch.Len() >= raftgroup.MaxBatchBytes {
			r.Again() // the rest belongs to another batch
			break
		}
		m.member.Drive()
		if !m.group.HasReady() {
			break
		}
		work, err := m.raft.Advance(r.Batch, r)
		if err != nil {
			m.failed = err
			break
		}
		for _, rs := range work.ReadStates {
			m.member.Confirmed(rs.RequestCtx)
		}
	}
	if m.failed != nil {
		// Without the meta group nothing can be ordered: the node stops.
		r.FailStore(m.core.explain(metaPart, m.failed))
		return
	}
	m.core.Meta.set(m.group)
}

// Tick passes one tick.
func (m *metaMember) Tick() {
	if m.unread {
		m.installed()
	}
	if again := m.again; again != nil {
		m.again = nil
		again()
	}
	if err := m.group.Tick(); err != nil {
		m.failed = err
	}
	if m.core.pulse.Stalled() {
		// In order (placement.Service.Transfer) it would wait for this disk.
		if heir, _, caughtUp := m.group.Heir(0); caughtUp {
			if err := m.group.TransferLeader(heir); err != nil {
				m.failed = err
			}
		}
	}
	m.member.Tick()
}

// WantsTicks is always true: the meta group never sleeps.
func (m *metaMember) WantsTicks() bool { return true }

// Close has nothing to answer: requests to the sequencer wait in placement/client.
func (m *metaMember) Close(error) {}

// metaStatus is the meta group as others see it (proxy.Meta). While this node's replica is
// uninitialized, it is what the other nodes say.
type metaStatus struct {
	nodeID  uint64
	members *members
	// service is this node's placement service.
	service *placement.Service
	// followed returns the node that the sequencer is on, and its epoch. May be nil.
	followed func() (nodeID, epoch uint64)

	// contact tells whether the sequencer answers.
	contact contact.Tracker

	term, leader, committed, applied atomic.Uint64
	// leaderCommitted is the highest index that a leader has shown to be committed.
	leaderCommitted atomic.Uint64
	// voters are the replicas that vote in the applied configuration.
	voters atomic.Pointer[[]uint64]
}

func (s *metaStatus) set(g *raftgroup.Group) {
	applied, _ := g.Applied()
	s.term.Store(g.Term())
	s.leader.Store(g.Leader())
	s.committed.Store(g.Committed())
	s.applied.Store(applied)
	if voters, known := g.Voters(), s.voters.Load(); known == nil || !slices.Equal(*known, voters) {
		s.voters.Store(new(voters))
	}
}

func (s *metaStatus) isVoter(replica uint64) bool { return slices.Contains(*s.voters.Load(), replica) }

// secondHand reports whether the local replica has nothing to tell yet.
func (s *metaStatus) secondHand() bool { return s.followed != nil && s.applied.Load() == 0 }

// Leader returns the node that leads the group, 0 if none does.
func (s *metaStatus) Leader() uint64 {
	// A replica without a vote has no election timeout, and would remember its leader for ever.
	if s.contact.WhenLost().Err() != nil && !s.isVoter(s.members.List().MetaReplica(s.nodeID)) {
		return 0
	}
	if s.secondHand() {
		node, _ := s.followed()
		return node
	}
	return s.members.List().MetaNode(s.leader.Load())
}

// Term returns the group's Raft term.
func (s *metaStatus) Term() uint64 {
	if s.secondHand() {
		_, epoch := s.followed()
		return max(epoch, s.term.Load())
	}
	return s.term.Load()
}

// Indexes returns the committed and applied index, 0 while the replica is uninitialized.
func (s *metaStatus) Indexes() (committed, applied uint64) {
	return s.committed.Load(), s.applied.Load()
}

// leaderPoll is how often awaitLeader looks.
const leaderPoll = 5 * time.Millisecond

// MoveLeader hands the group over to another node, with the sequencer, and returns when that
// one leads. Errors are those of proxy.Meta.
func (s *metaStatus) MoveLeader(ctx context.Context, to uint64) error {
	if s.Leader() != s.nodeID {
		return proxy.ErrNotLeader
	}
	replica := s.members.List().MetaReplica(to)
	if !s.isVoter(replica) {
		return proxy.ErrBadTransferee
	}
	if to == s.nodeID {
		return nil
	}
	done := make(chan error, 1)
	s.service.Transfer(replica, func(err error) { done <- err })
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
	}
	if err == nil {
		err = s.awaitLeader(ctx, func(node uint64) bool { return node == to })
	}
	if err != nil {
		return fmt.Errorf("%w: %w", proxy.ErrTransferTooLong, err)
	}
	return nil
}

// awaitLeader returns when this node knows a leader that is right, or with the error of ctx.
func (s *metaStatus) awaitLeader(ctx context.Context, right func(node uint64) bool) error {
	for !right(s.Leader()) {
		select {
		case <-time.After(leaderPoll):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
