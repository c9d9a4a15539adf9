package replica

import (
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// changeFormat is the first byte of the context of a configuration change. The
// ReplicaIntent that the entry ends follows it.
const changeFormat = 1

// intentState is the leader's work on the sequencer's intent. The sequencer repeats its
// poll on every tick, so nothing here has to survive a lost message or a lost leadership.
type intentState struct {
	// awaited is the replica set version that ends the intent, 0 if there is none.
	awaited uint64
	// since is the tick of the first poll with the intent.
	since uint64
}

// handleReplicaPoll carries out what a poll asks for, and reports.
func (l *leader) handleReplicaPoll(m *placementpb.ReplicaPoll) {
	l.sleep.idleTicks = 0
	if in := m.Intent; in != nil && in.Version == l.state.staged.desc.ReplicaSetVersion {
		if l.intent.awaited != in.Version+1 {
			l.intent = intentState{awaited: in.Version + 1, since: l.tick}
		}
		l.proposeIntent(in)
	}
	if m.HandOver {
		l.askTransfer(&Transfer{Done: func(error) {}})
	}
	l.reportReplicas()
}

// successor returns the destination of a move that is to relieve this node, if it is preferred and can lead at once.
// Otherwise it returns 0, for any voter.
func (l *leader) successor(desc *rangepb.RangeDescriptor) (node uint64) {
	incoming, _ := desc.Move()
	if incoming.GetReason() != rangepb.MoveReason_MOVE_REASON_LOAD || !l.env.Prefers(desc.Start, incoming.NodeId) {
		return 0
	}
	if _, near, _ := l.group.Heir(incoming.ReplicaId); !near {
		return 0
	}
	return incoming.NodeId
}

// proposeIntent proposes the change if it is safe now. After an election timeout it
// declines the change instead, so that an intent never blocks splits for long. It never declines
// to leave a joint configuration: raft allows nothing else there, and whoever can commit in it can commit after it.
func (l *leader) proposeIntent(in *placementpb.ReplicaIntent) {
	if l.group.ChangePending() || l.transfer.under() {
		return
	}
	desc := l.state.staged.desc
	_, misfit := desc.After(in.Change)
	demotesLeader := in.Change.GetKind() == rangepb.ReplicaChange_KIND_DEMOTE && in.Change.NodeId == l.env.NodeID
	switch safe := misfit == nil && in.Change.KeepsQuorum(l.group.Progress()); {
	case safe && !demotesLeader:
	case l.tick >= l.intent.since+uint64(l.limits.AbdicateTicks) && !desc.IsJoint():
		in = &placementpb.ReplicaIntent{RangeId: in.RangeId, Version: in.Version}
	case safe:
		// The next leader demotes this replica, so no write has an ambiguous result.
		l.askTransfer(&Transfer{Node: l.successor(desc), Done: func(error) {}})
		return
	default:
		return
	}
	if err := l.group.ChangeReplica(withReplaced(in.Change, desc), appendMessage([]byte{changeFormat}, in)); err != nil {
		l.log.Debug("replica change not proposed", zap.Error(err)) // the next poll retries
	}
}

// withReplaced returns a change that names the old replica if it is a joint promotion.
func withReplaced(c *rangepb.ReplicaChange, desc *rangepb.RangeDescriptor) *rangepb.ReplicaChange {
	if !c.GetJoint() {
		return c
	}
	c = proto.CloneOf(c)
	c.Replaces = desc.Replica(c.ReplicaId).GetReplaces()
	return c
}

// maybeReportReplicas reports the end of an intent without waiting for the next poll.
func (l *leader) maybeReportReplicas() {
	if v := l.intent.awaited; v != 0 && l.state.visible.desc.ReplicaSetVersion >= v {
		l.intent = intentState{}
		l.reportReplicas()
	}
}

func (l *leader) reportReplicas() {
	l.reg.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_ReplicaReport{ReplicaReport: &placementpb.ReplicaReport{
		Desc: l.state.visible.desc, Progress: l.group.Progress(),
	}}})
}

// ApplyConfChange implements raftgroup.Machine. The descriptor changes in the same batch as
// the Raft configuration.
func (a *applier) ApplyConfChange(b *pebble.Batch, index, term uint64, conf *raftpb.ConfState, context []byte) error {
	if len(context) > 0 {
		next, err := descriptorAfter(a.staged.desc, conf, context)
		if err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
		if err := stageDescriptor(b, next, a.staged.clipped); err != nil {
			return err
		}
		a.staged.desc = next
	}
	a.staged.term = term
	a.outcome.state = a.staged
	return nil
}

// descriptorAfter returns the descriptor that a configuration change leads to, and checks
// it against the configuration that Raft has computed.
func descriptorAfter(desc *rangepb.RangeDescriptor, conf *raftpb.ConfState, context []byte) (*rangepb.RangeDescriptor, error) {
	if context[0] > changeFormat {
		return nil, &durable.NewerFormatError{What: "context of a configuration change", Format: uint32(context[0]), Known: changeFormat}
	}
	in := &placementpb.ReplicaIntent{}
	if err := proto.Unmarshal(context[1:], in); err != nil || context[0] != changeFormat {
		return nil, fmt.Errorf("%w: unreadable context of a configuration change", ErrCorrupt)
	}
	if in.RangeId != desc.RangeId || in.Version != desc.ReplicaSetVersion {
		return nil, fmt.Errorf("%w: change of range %d at replica set version %d, applied to %v", ErrCorrupt, in.RangeId, in.Version, desc)
	}
	next, err := desc.After(in.Change)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if !describes(next, conf) {
		return nil, fmt.Errorf("%w: descriptor %v differs from Raft configuration %v", ErrCorrupt, next, conf)
	}
	return next, nil
}

// describes reports whether a descriptor stands for a Raft configuration.
func describes(desc *rangepb.RangeDescriptor, conf *raftpb.ConfState) bool {
	voters, learners := desc.ReplicaIDs()
	var outgoing, leaving []uint64
	if incoming, old := desc.Move(); desc.IsJoint() {
		outgoing = slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool { return id == incoming.GetReplicaId() })
		leaving = []uint64{old.GetReplicaId()}
		voters = slices.DeleteFunc(voters, func(id uint64) bool { return id == old.GetReplicaId() })
	}
	return sameIDs(voters, conf.GetVoters()) && sameIDs(learners, conf.GetLearners()) &&
		sameIDs(outgoing, conf.GetVotersOutgoing()) && sameIDs(leaving, conf.GetLearnersNext())
}

func sameIDs(a, b []uint64) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}
