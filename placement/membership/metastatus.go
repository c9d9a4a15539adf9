package membership

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// MetaStatusConfig says where a MetaStatus learns what the local replica does not tell.
type MetaStatusConfig struct {
	Members *View
	// Record stays empty on a standalone proxy.
	Record *Record
	// Followed returns the node that the sequencer is on, and its epoch.
	Followed func() (nodeID, epoch uint64)
	// ContactLost reports whether the sequencer has stopped answering this node.
	ContactLost func() bool
}

// MetaStatus is the meta group as this node sees it. While the local replica is uninitialized,
// and always on a standalone proxy, it is what other nodes say. Safe for concurrent use.
type MetaStatus struct {
	cfg MetaStatusConfig

	term, leader, committed, applied atomic.Uint64
	leaderCommitted                  atomic.Uint64
	voters                           atomic.Pointer[[]uint64]
}

// NewMetaStatus returns the status of an uninitialized replica.
func NewMetaStatus(cfg MetaStatusConfig) *MetaStatus {
	s := &MetaStatus{cfg: cfg}
	s.voters.Store(new([]uint64))
	return s
}

// MetaReplica is the local replica of the meta group. It names replicas by their ids.
type MetaReplica interface {
	Term() uint64
	Leader() uint64
	Committed() uint64
	Applied() (index, term uint64)
	Voters() []uint64
}

// Set takes the state of the local replica. Only the replica's worker calls it.
func (s *MetaStatus) Set(r MetaReplica) {
	applied, _ := r.Applied()
	s.term.Store(r.Term())
	s.leader.Store(r.Leader())
	s.committed.Store(r.Committed())
	s.applied.Store(applied)
	if voters := r.Voters(); !slices.Equal(*s.voters.Load(), voters) {
		s.voters.Store(new(voters))
	}
}

// SawCommitted takes an index that a leader has shown to be committed. Only the replica's worker
// calls it.
func (s *MetaStatus) SawCommitted(index uint64) {
	s.leaderCommitted.Store(max(s.leaderCommitted.Load(), index))
}

// LeaderCommitted returns the highest index that a leader has shown to be committed.
func (s *MetaStatus) LeaderCommitted() uint64 { return s.leaderCommitted.Load() }

// outside returns what the sequencer last told this node, if the node is outside the meta group.
func (s *MetaStatus) outside() *placementpb.ClusterRecord {
	if told := s.cfg.Record.told.Load(); meta.Outside(told, s.applied.Load()) {
		return told
	}
	return nil
}

// onDisk reports whether the node's own data shows that it is a started member.
func (s *MetaStatus) onDisk() bool {
	return !s.SecondHand() || s.cfg.Record.Stored().GetMembers().Get(s.cfg.Members.nodeID).Started()
}

// Voters returns the replicas that vote in the applied configuration. The result is immutable.
func (s *MetaStatus) Voters() []uint64 {
	if told := s.outside(); told != nil {
		return told.Heartbeat.GetMetaVoters()
	}
	return *s.voters.Load()
}

// VoterNodes returns the nodes of Voters.
func (s *MetaStatus) VoterNodes() (nodes []uint64) {
	list := s.cfg.Members.List()
	for _, replica := range s.Voters() {
		nodes = append(nodes, list.MetaNode(replica))
	}
	return nodes
}

// ReplicaOf returns a node's replica, and whether it votes.
func (s *MetaStatus) ReplicaOf(node uint64) (replica uint64, votes bool) {
	replica = s.cfg.Members.List().MetaReplica(node)
	return replica, slices.Contains(s.Voters(), replica)
}

// SecondHand reports whether the local replica is uninitialized, or has been removed from the group.
func (s *MetaStatus) SecondHand() bool {
	return s.applied.Load() == 0 || s.outside() != nil
}

// Leader returns the node that leads the group, 0 if none does.
func (s *MetaStatus) Leader() uint64 {
	// A replica without a vote has no election timeout, and would remember its leader for ever.
	if s.cfg.ContactLost() {
		if _, votes := s.ReplicaOf(s.cfg.Members.nodeID); !votes {
			return 0
		}
	}
	if s.SecondHand() {
		node, _ := s.cfg.Followed()
		return node
	}
	return s.cfg.Members.List().MetaNode(s.leader.Load())
}

// Term returns the group's Raft term.
func (s *MetaStatus) Term() uint64 {
	if s.SecondHand() {
		_, epoch := s.cfg.Followed()
		return max(epoch, s.outside().GetEpoch(), s.term.Load())
	}
	return s.term.Load()
}

// Indexes returns the committed and applied index. Outside the group both are the sequencer's
// applied index, and otherwise they are 0 while the replica is uninitialized.
func (s *MetaStatus) Indexes() (committed, applied uint64) {
	told := s.outside().GetHeartbeat().GetMetaIndex()
	return max(told, s.committed.Load()), max(told, s.applied.Load())
}

// leaderPoll is how often AwaitLeader looks.
const leaderPoll = 5 * time.Millisecond

// AwaitLeader returns when Leader gives a node that is right, or the group stops.
func (s *MetaStatus) AwaitLeader(t *background.Task, right func(node uint64) bool) error {
	for !right(s.Leader()) {
		if !t.Sleep(leaderPoll) {
			return t.Context().Err()
		}
	}
	return nil
}
