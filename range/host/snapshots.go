package host

import (
	"cmp"
	"errors"
	"fmt"
	"sync"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/raftgroup"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/range/snapshot"
	"github.com/hawser-kv/hawser/range/store"
)

// SnapshotConfig says how the snapshots of a node's groups are carried. All fields are required.
type SnapshotConfig struct {
	// Engine is the one of Config.DB. What is received lies in its SnapshotDir, which is
	// cleared of earlier snapshots first.
	Engine *engine.Engine
	// Send carries a snapshot to another node: it calls Next until that says that a chunk
	// was the last, and Done at the end, whatever happens. It does not block.
	Send func(*OutgoingSnapshot)
	// Installing is called in the background before a range's snapshot is installed, and may
	// block. The function that it returns is called afterwards, also on failure.
	Installing func(rangeID uint64) (done func())
	// Patching keeps compactions from the versions of a span, until done is called. It may block.
	Patching func(rangepb.Span) (done func())
	// Installed is told when one is installed: the engine has rows that were not applied
	// here. It does not block.
	Installed func()
	// Background runs what blocks for as long as the engine needs, beside the workers.
	Background func(func())
	// CatchingUp reports that the node is not ready for clients, so it receives without rests.
	CatchingUp func() bool
}

// Snapshots are those on their way from and to this node. It is what the groups are given
// for theirs (raftgroup.Carrier):
//
//	leader    Send ─► OutgoingSnapshot ─► the network ─► raftgroup.Sent
//	follower  the network ─► IncomingSnapshot ─► raftgroup.Received ─► Install ─► replica.Replaced
type Snapshots struct {
	h     *Host
	cfg   *SnapshotConfig
	spans *snapshot.Spans
	room  room

	mu struct {
		sync.Mutex
		// last numbers what is received.
		last int
		// received are those that raft judges, by the Data of their messages.
		received map[string]*IncomingSnapshot
		// receiving are those that have reserved a span or may overtake, by group.
		receiving map[uint64]reservation
		// sending are those on their way to other nodes, by group.
		sending map[uint64][]*OutgoingSnapshot
		// deliveries are the replicas that these are for, and those whose last snapshot has just failed.
		deliveries map[recipient]*delivery
		// delivered are for the next call of Findings.
		delivered []*placementpb.ReplicaRef
		// replacing are the ranges whose data is being replaced: no replica begins from
		// it. false: that was interrupted, and is to be gone on with.
		replacing map[uint64]bool
		// absorbing has, for those of them with a wider snapshot, the range that it replaces too.
		absorbing map[uint64]uint64
	}
}

func newSnapshots(h *Host, cfg *SnapshotConfig) *Snapshots {
	s := &Snapshots{h: h, cfg: cfg, spans: snapshot.NewSpans(h.Readers.Spans)}
	s.room.claims = make(map[*IncomingSnapshot]*claim)
	s.room.shortfalls = make(map[uint64]shortfall)
	s.mu.received = make(map[string]*IncomingSnapshot)
	s.mu.receiving = make(map[uint64]reservation)
	s.mu.sending = make(map[uint64][]*OutgoingSnapshot)
	s.mu.deliveries = make(map[recipient]*delivery)
	s.mu.replacing = make(map[uint64]bool)
	s.mu.absorbing = make(map[uint64]uint64)
	return s
}

// Recover completes what a crash has left of snapshots that were being installed, before
// anything is applied. ids are the ranges with a replica here. Errors: snapshot.ErrOverlap,
// and those of damage.
func (s *Snapshots) Recover(ids []uint64) error {
	h := s.h
	for _, id := range ids {
		if err := h.Readers.Know(id); err != nil {
			return err
		}
		if h.Readers.Known(id) == nil {
			h.Eraser.unreadableAtStart = append(h.Eraser.unreadableAtStart, id)
		}
		if err := h.checkCorruptMark(id); shortage.Is(err) {
			return err
		} else if err != nil {
			h.log.Error("replica is not served", zap.Uint64("range", id), zap.Error(err))
			h.Readers.Lose(id)
		}
	}
	// A sweep may be owed, after an erasure or a narrower snapshot.
	tombstones, _ := replica.Tombstones(h.cfg.DB) // the next snapshot reports an error
	hasLostKeys := len(tombstones) > 0 || !h.Readers.Have([]rangepb.Span{{}})
	h.Eraser.sweeper.wanted.Store(hasLostKeys && h.Eraser.sweeper.debt.load(h.cfg.DB))
	if err := snapshot.CheckSpans(h.Readers.Spans()); err != nil {
		return err
	}
	recovered, err := snapshot.Recover(h.cfg.DB, h.cfg.MVCC, ids)
	if len(recovered) > 0 {
		h.log.Info("completed snapshots that were interrupted by a shutdown", zap.Uint64s("ranges", recovered))
	}
	if err == nil {
		err = removeReceived(s.cfg.Engine)
	}
	return err
}

// take returns a received snapshot, nil if there is none any more.
func (s *Snapshots) take(data []byte) *IncomingSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.mu.received[string(data)]
	delete(s.mu.received, string(data))
	return i
}

// Install implements raftgroup.Carrier.
func (s *Snapshots) Install(group uint64, in *raftgroup.Install) {
	if group != durable.MetaGroupID {
		s.hold(group) // before take, so that tryHold sees one of the two
	}
	i := s.take(in.Snapshot.GetData())
	if i == nil {
		panic(fmt.Sprintf("host: group %d: snapshot %q is not here", group, in.Snapshot.GetData()))
	}
	if group == durable.MetaGroupID {
		s.installMeta(i, in)
		return
	}
	s.cfg.Background(func() {
		defer s.cfg.Installing(group)()
		old := s.h.Readers.Known(cmp.Or(i.in.Absorbs, group))
		dropsKeys := old != nil && !i.in.Header().Span.Covers(old.Span())
		var endDrop func()
		if dropsKeys {
			endDrop = s.h.Eraser.sweeper.debt.beginDrop(s.cfg.Engine, rangepb.Span{Start: i.in.Header().Span.End, End: old.Span().End})
		}
		err := s.h.Readers.Replacing(group)
		if right := i.in.Absorbs; err == nil && right != 0 {
			s.mu.Lock()
			s.mu.absorbing[group] = right
			s.mu.Unlock()
			err = s.h.Readers.Replacing(right)
		}
		if h := i.in.Header(); err == nil && old == nil {
			err = s.h.Eraser.sweeper.sweepLost(h.Span, h.Lost)
		}
		if err == nil {
			err = s.put(i, in)
		}
		if err == nil && i.patches {
			s.h.log.Info("wrote only the differences of a snapshot, to save disk space", zap.Uint64("range", group), zap.Int64("bytes", i.in.DiskBytes()))
		}
		if err != nil {
			s.h.log.Warn("failed to install a snapshot", zap.Uint64("range", group), zap.Error(err))
			s.h.installFailed(group, err)
		}
		err = errors.Join(err, s.complete(group, err))
		if dropsKeys { // their index rows are left, and the range that has them may never come here
			endDrop()
			s.h.Eraser.sweeper.wanted.Store(true)
		}
		i.end(err)
	})
}

// hold keeps a range from being loaded until complete, and gives up the snapshots that it sends.
func (s *Snapshots) hold(group uint64) {
	s.mu.Lock()
	s.mu.replacing[group] = true
	s.mu.Unlock()
	s.abandonSending(group)
}

// tryHold is hold, unless the range is held already or raft judges one of its snapshots.
func (s *Snapshots) tryHold(group uint64) bool {
	if s.replaces(group) {
		return false
	}
	s.mu.Lock()
	_, busy := s.mu.replacing[group]
	for _, i := range s.mu.received { // in any order
		busy = busy || i.in.Header().Group == group
	}
	if !busy {
		s.mu.replacing[group] = true
	}
	s.mu.Unlock()
	if !busy {
		s.abandonSending(group)
	}
	return !busy
}

// abandonSending gives up the snapshots that a range sends.
func (s *Snapshots) abandonSending(group uint64) {
	s.mu.Lock()
	for _, o := range s.mu.sending[group] {
		o.stale.Store(true)
	}
	s.mu.Unlock()
}

// installMeta puts a snapshot of the meta group in the place of its rows. After a shortage
// the group says when that is tried again: it is held until then, and the same rows may be put
// there twice.
func (s *Snapshots) installMeta(i *IncomingSnapshot, in *raftgroup.Install) {
	s.cfg.Background(func() {
		err := s.put(i, in)
		if shortage.Is(err) {
			s.h.Store.Post(durable.MetaGroupID, replica.Postponed{Err: err, Again: func() { s.installMeta(i, in) }})
			return
		}
		i.end(err)
		s.h.Store.Post(durable.MetaGroupID, replica.Replaced{Err: err})
	})
}

// put puts a snapshot in the place of what is here.
func (s *Snapshots) put(i *IncomingSnapshot, in *raftgroup.Install) error {
	i.breaks.Begin()
	return s.cfg.Engine.Fault.Write(func() error { return i.in.Install(s.h.cfg.DB, s.h.cfg.MVCC, in.Rows) })
}

// complete has a range served again, with what was there before or with what has come,
// if why is nil. After an error nobody reads or loads the range: see replaces.
func (s *Snapshots) complete(group uint64, why error) error {
	h := s.h
	err := s.cfg.Engine.Fault.Write(func() error {
		_, err := snapshot.Recover(h.cfg.DB, h.cfg.MVCC, []uint64{group})
		return err
	})
	var saved replica.Saved
	if err == nil {
		saved, err = h.Readers.Replaced(group)
	}
	if !shortage.Is(err) {
		// Only now, so that its keys have an owner at every moment.
		if short := s.completeAbsorbed(group); short != nil {
			err = short
		}
	}
	switch {
	case errors.Is(err, replica.ErrNoReplica), errors.Is(err, replica.ErrFailed):
		// There was none before, or it was removed; or it is damaged, and who loads it finds that, too.
	case err != nil:
		s.mu.Lock()
		s.mu.replacing[group] = false
		s.mu.Unlock()
		// A replica that waits for it ends. If there is none, the word would ask for the range,
		// and so for the next attempt, at once and without end.
		if h.roster.has(group) {
			h.Store.Post(group, replica.Replaced{Err: err})
		}
		return err
	default:
		s.cfg.Installed()
		if why == nil {
			h.log.Info("installed a snapshot", zap.Uint64("range", group), zap.Int64("resolved", saved.Resolved))
			h.Eraser.note(group) // the replica may have been removed meanwhile
		}
		// There may have been events in between: they are in the history.
		h.cfg.Events.Applied(rangepb.FeedChunk{RangeID: group, Span: saved.Descriptor.Span(), After: saved.Resolved, UpTo: saved.Resolved}, nil)
	}
	s.mu.Lock()
	delete(s.mu.replacing, group)
	s.mu.Unlock()
	h.Store.Post(group, replica.Replaced{Err: why})
	return nil
}

// completeAbsorbed publishes what a wider snapshot has left of the range that it replaces too:
// nothing, unless the installation failed. Its only error is a shortage.
func (s *Snapshots) completeAbsorbed(group uint64) error {
	s.mu.Lock()
	right := s.mu.absorbing[group]
	s.mu.Unlock()
	if right == 0 {
		return nil
	}
	switch _, err := s.h.Readers.Replaced(right); {
	case shortage.Is(err):
		return err
	case errors.Is(err, replica.ErrNoReplica):
		s.h.merges.Merged(group, right)
	}
	s.mu.Lock()
	delete(s.mu.absorbing, group)
	s.mu.Unlock()
	return nil
}

// errReplacing refuses what comes for a range while its data is being replaced: nothing
// was done for it.
var errReplacing = fmt.Errorf("host: a snapshot is being installed: %w", store.ErrReloaded)

// replaces reports that the data of a range is being replaced, so that no replica can begin
// from it. If a shortage has interrupted that, it is gone on with.
func (s *Snapshots) replaces(group uint64) bool {
	s.mu.Lock()
	atIt, ok := s.mu.replacing[group]
	if ok {
		s.mu.replacing[group] = true
	}
	s.mu.Unlock()
	if ok && !atIt {
		s.cfg.Background(func() {
			if err := s.complete(group, nil); err != nil {
				s.h.log.Debug("a snapshot is not completed yet", zap.Uint64("range", group), zap.Error(err))
			}
		})
	}
	return ok
}
