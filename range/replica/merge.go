package replica

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/raftgroup"
)

// Merges is what a replica needs from its node to apply a merge (R11). Both methods are called
// on the worker and must not block.
type Merges interface {
	// Stop stops the replica of the range right for good, and reports whether it has stopped
	// and nothing changes its rows any more. When that may have become true, it posts Unblock to
	// the range left.
	Stop(left, right uint64) bool
	// Merged says that the rows of the range right are gone.
	Merged(left, right uint64)
}

// Unblock says that a merge that was waiting may now be applied. It is an inbox item.
type Unblock struct{}

// widening reports whether the log has a merge that is not visible yet. Until then the new
// keys belong to another replica, so the leader evaluates nothing.
func (l *leader) widening() bool {
	visible, logged := l.state.visible.desc, l.proposals.desc
	return visible.Epoch != logged.Epoch && !visible.Span().Covers(logged.Span())
}

// applyMerge widens the range and replaces the rows of the right replica with its tombstone, in
// one synced batch. The versions stay where they are. If the node has given up keys of either side,
// the result is clipped before the first of them.
func (a *applier) applyMerge(b *pebble.Batch, m *placementpb.Merge) error {
	left := a.staged.desc
	logged := left
	if a.staged.clipped {
		logged = proto.CloneOf(left)
		logged.End = m.Right.GetStart()
	}
	if !m.Extends(logged) {
		return fmt.Errorf("merge %v applied to %v", m, left)
	}
	applied, end := appliedSplit{before: left.Span(), revision: m.Revision}, left.End
	if !a.staged.clipped { // otherwise the right replica is no neighbour, and the node erases it
		var err error
		if end, err = a.absorb(b, m); err != nil {
			return err
		}
		applied.merge = proto.CloneOf(m)
		applied.merge.Right.End = end
	}
	return a.changeSpan(b, m.Merged, end, applied)
}

// absorb stages the end of the right replica of a merge, and returns where its keys end.
func (a *applier) absorb(b *pebble.Batch, m *placementpb.Merge) (end []byte, err error) {
	id := m.Right.RangeId
	if !a.merges.Stop(m.Merged.RangeId, id) {
		return nil, raftgroup.ErrBlocked
	}
	right, err := Load(a.db, id)
	if errors.Is(err, ErrNoReplica) {
		// A range that was split off after the merge may have taken all its keys.
		if t, err := ReadTombstone(a.db, id); err != nil || t.IsMergedAway() && t.Epoch > m.Merged.Epoch {
			return m.Right.Start, err
		}
	}
	if err == nil {
		err = CheckCorruptMark(a.db, right.Descriptor, a.nodeID) // the mark goes with the rows
	}
	if err != nil {
		return nil, fmt.Errorf("merge lacks the data of range %d: %w", id, err)
	}
	if right.Descriptor.Epoch != m.Right.Epoch || right.Resolved < m.RightMark {
		return nil, fmt.Errorf("merge lacks the data of range %d: it needs epoch %d and revision %d, the replica has %d and %d",
			id, m.Right.Epoch, m.RightMark, right.Descriptor.Epoch, right.Resolved)
	}
	tombstone := MergedAway(m.Right).Row()
	return right.Descriptor.End, errors.Join(
		b.DeleteRange(durable.GroupKey(id, 0), durable.GroupKey(id+1, 0), nil),
		b.Set(tombstone.Key, tombstone.Value, nil),
	)
}

// merged returns the ranges that the outcome's merges have ended.
func (o *outcome) merged() (ids []uint64) {
	for _, s := range o.splits {
		if s.merge != nil {
			ids = append(ids, s.merge.Right.RangeId)
		}
	}
	return ids
}

// releaseBoundaries lets the counts join runs across the boundaries that merges have removed.
// It runs after the commit, or a joined run could be stored and a crash lose the merge.
func (a *applier) releaseBoundaries(o *outcome) {
	for _, s := range o.splits {
		// A split in the same batch may have made the key a boundary again.
		if s.merge != nil && o.state.desc.Span().Contains(s.before.End) {
			a.mvcc.ReleaseBoundary(s.before.End)
		}
	}
}

// publishMerge is publish for a state that includes merges. The keys pass from the right
// replicas to the left one in one step.
func (r *Readers) publishMerge(left *readState, state appliedState, merged []uint64) {
	var gone []*readState
	r.mu.Lock()
	left.set(state.desc, state.resolved)
	for _, id := range merged {
		if s := r.mu.ranges[id]; s != nil {
			s.desc.Store(nil)
			gone = append(gone, s)
		}
	}
	r.mu.removals++
	r.changedLocked()
	r.mu.Unlock()
	left.release(state.resolved, true)
	for _, s := range gone {
		r.refuseIfMerged(s)
	}
}

// refuseIfMerged ends the reads that wait for a range that was merged away. They start again
// with a newer directory.
func (r *Readers) refuseIfMerged(s *readState) {
	if t, err := ReadTombstone(r.db, s.rangeID); err != nil || !t.IsMergedAway() {
		return
	}
	s.refuse(fmt.Errorf("range %d: %w", s.rangeID, ErrRemoved))
	r.drop(s)
}

// answerMergePoll reports the polled position once this replica has reached it. The sync of
// this round covers every batch before it.
func (r *Replica) answerMergePoll(b *pebble.Batch, round Round) {
	if r.poll == nil {
		return
	}
	p, session, state := r.poll.GetMergePoll(), r.poll.Session, r.applier.visible
	if state.desc.Epoch != p.Epoch || state.desc.ReplicaSetVersion != p.ReplicaSetVersion || state.resolved < p.Resolved {
		return
	}
	r.poll = nil
	if err := b.LogData(nil, nil); err != nil {
		round.FailStore(err)
		return
	}
	round.NeedSync()
	round.OnDurable(func() {
		r.cfg.Link.Send(&placementpb.ToSequencer{Session: session, Body: &placementpb.ToSequencer_MergeReport{MergeReport: p}})
	})
}

// takeMergePoll keeps the newest poll. If the one before it is still unanswered, the replica
// may be asleep with an old state, or a grant was lost.
func (r *Replica) takeMergePoll(m *placementpb.FromSequencer) {
	p, state := m.GetMergePoll(), r.applier.visible
	switch {
	case state.desc.Epoch >= p.Epoch && state.desc.ReplicaSetVersion >= p.ReplicaSetVersion && state.resolved >= p.Resolved:
	case r.poll != nil:
		r.leader.handleNudge()
	default:
		r.leader.need()
	}
	r.poll = m
}
