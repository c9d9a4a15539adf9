package host

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/store"
)

// load is the store's loader.
func (h *Host) load(id uint64) (store.Member, error) {
	if id == durable.MetaGroupID {
		return h.cfg.Meta, nil
	}
	if h.Snapshots.replaces(id) {
		return nil, errReplacing
	}
	called, request := h.roster.takeCalled(id)
	if err := h.checkCorruptMark(id); err != nil {
		return nil, notLoaded(h.Readers, id, err)
	}
	if err := h.merges.admit(id); err != nil {
		return nil, err
	}
	r, err := replica.New(&h.env, id)
	// A replica that has applied its own removal keeps its rows until it is erased, but never runs again.
	if errors.Is(err, replica.ErrNoReplica) && !errors.Is(err, replica.ErrRemoved) {
		h.roster.await(id)
		// The replica may have begun meanwhile, and began may have run before the range
		// was noted as awaited. Readers may keep the descriptor of a damaged one that was removed.
		if h.Readers.Descriptor(id) != nil && !h.Damaged.Has(id) && h.roster.takeAwaited(id) {
			return h.load(id)
		}
		if called != 0 {
			return h.loadBlank(id, called)
		}
	}
	if err != nil {
		return nil, notLoaded(h.Readers, id, err)
	}
	h.roster.load(id)
	h.tellGone(r)
	if request != nil {
		r.Handle(request)
	}
	return &member{Replica: r, host: h, id: id}, nil
}

// checkCorruptMark returns replica.ErrCorrupt for a replica with a corruption mark.
func (h *Host) checkCorruptMark(id uint64) error {
	if d := h.Readers.Known(id); d != nil {
		return replica.CheckCorruptMark(h.cfg.DB, d, h.cfg.NodeID)
	}
	return nil
}

// loadBlank has the place held of a replica that has not begun here, and that others have
// spoken to. The range stays awaited: when a split begins it, the replica is loaded.
func (h *Host) loadBlank(id, replicaID uint64) (store.Member, error) {
	p, err := replica.NewBlank(&h.env, id, replicaID)
	if err != nil {
		return nil, notLoaded(h.Readers, id, err)
	}
	h.roster.load(id)
	return &blankMember{Blank: p, host: h, id: id, replicaID: replicaID, split: awaitedSplit{h: h, rangeID: id}}, nil
}

// notLoaded returns the store's error for a replica that could not be loaded. If another
// attempt would find the same, the range is no longer served here, and reads are told at once.
func notLoaded(readers *replica.Readers, id uint64, err error) error {
	if !IsDamage(err) && !durable.IsNewer(err) {
		return err
	}
	readers.Lose(id)
	return fmt.Errorf("%w: %w", store.ErrNotServed, err)
}

// Receive takes what another node says to a replica of a group: a Raft message, or a
// snapshot. If the replica has not begun here, a replica.Blank answers. A leader's heartbeat ends
// its predecessor's transfer, whose span would block merges, removals and other snapshots. Campaigns of
// removed replicas are dropped.
func (h *Host) Receive(group, to uint64, ev any) {
	if group != durable.MetaGroupID {
		m, ok := ev.(*raftpb.Message)
		if ok && h.isRemovedCandidate(group, m) {
			return
		}
		h.roster.call(group, to)
		if ok && m.GetType() == raftpb.MsgHeartbeat {
			h.Snapshots.supersede(group, m.GetTerm())
		}
	}
	h.Store.Post(group, ev)
}

// isRemovedCandidate reports whether a message asks for a vote for a replica whose removal is applied
// here. It campaigns until its node hears of that, and would load and wake the range each time. Ids
// are never reused (R12), and one that this node has not heard of yet is not below NextReplicaId.
func (h *Host) isRemovedCandidate(rangeID uint64, m *raftpb.Message) bool {
	if m.GetType() != raftpb.MsgPreVote && m.GetType() != raftpb.MsgVote {
		return false
	}
	d := h.Readers.Known(rangeID)
	return m.GetFrom() < d.GetNextReplicaId() && d.Replica(m.GetFrom()) == nil
}

// began loads a replica that a split has begun if somebody waits for it: the sequencer's
// Wake comes once.
func (h *Host) began(d *rangepb.RangeDescriptor) {
	resolved, _ := h.Readers.Resolved(d.RangeId) // for the log
	h.splits.add(d, resolved)
	h.Eraser.note(d.RangeId)
	if errors.Is(h.checkCorruptMark(d.RangeId), replica.ErrCorrupt) { // inherited from the left half
		h.Readers.Lose(d.RangeId)
	}
	// A blank replica may have been pushed out of those that are awaited.
	if h.roster.takeAwaited(d.RangeId) || h.roster.has(d.RangeId) {
		h.Store.Post(d.RangeId, replica.Begun{})
	}
}

// SessionBegan tells the loaded replicas to register with the sequencer (R3).
func (h *Host) SessionBegan() {
	for _, id := range h.Loaded() {
		h.Store.Post(id, replica.SessionChanged{})
	}
}

// Unreachable tells a group that entries for one of its replicas were lost on their way
// there (transport.Config). A range that is not in memory sends none.
func (h *Host) Unreachable(group, replicaID uint64) {
	if group == durable.MetaGroupID || h.roster.has(group) {
		h.Store.Post(group, replica.Unreachable{ReplicaID: replicaID})
	}
}

// Loaded returns the ids of the replicas in memory, ascending.
func (h *Host) Loaded() []uint64 { return h.roster.ids() }

// member is a replica as the store drives it.
type member struct {
	*replica.Replica
	host *Host
	id   uint64
}

// Flush stages into the round's batch.
func (m *member) Flush(r *store.Round) { m.Replica.Flush(r.Batch, r) }

// Close closes the replica and then forgets it, which may start its removal.
func (m *member) Close(err error) {
	m.Replica.Close(err)
	m.host.roster.unload(m.id)
}

// blankMember is the place of a replica as the store drives it.
type blankMember struct {
	*replica.Blank
	host          *Host
	id, replicaID uint64
	// request is the last request for a vote or to append. The replica that takes the blank's
	// place answers it again, because an answer may be lost in the change.
	request *raftpb.Message
	split   awaitedSplit
}

// Handle takes one item of the inbox. It ignores an append while a split may still begin the replica.
func (m *blankMember) Handle(ev any) {
	if msg, ok := ev.(*raftpb.Message); ok {
		switch msg.GetType() {
		case raftpb.MsgPreVote, raftpb.MsgVote, raftpb.MsgApp:
			m.request = msg
		}
		if msg.GetType() == raftpb.MsgApp && msg.GetTo() == m.replicaID && m.split.isExpected() {
			return // the leader repeats it after each heartbeat
		}
	}
	m.Blank.Handle(ev)
}

// Tick passes one heartbeat interval.
func (m *blankMember) Tick() {
	m.split.stalledTicks++
	m.Blank.Tick()
}

// Flush stages into the round's batch.
func (m *blankMember) Flush(r *store.Round) { m.Blank.Flush(r.Batch, r) }

// Close closes it. What comes next for the range loads the replica, if it has begun.
func (m *blankMember) Close(err error) {
	m.Blank.Close(err)
	if m.request != nil && errors.Is(err, store.ErrReloaded) {
		m.host.roster.keepRequest(m.id, m.request)
	}
	m.host.roster.unload(m.id)
}
