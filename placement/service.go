// Package placement hosts the placement service on a node: the meta group's
// state (placement/meta) and the sequencer S (placement/sequencer) behind one
// lock, the queues of what S says to nodes, and the part of the meta group's
// member that does not depend on how groups are driven. It must never decide anything itself.
package placement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/placement/sequencer"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Config says what a Service is made of.
type Config struct {
	Sequencer sequencer.Config
	// Wake asks for a call of Member.Drive soon. It is called from any
	// goroutine, without the service's lock, at most once until Drive ran, and
	// must not block.
	Wake func()
	// ExpectEntry is told the size of each transaction that is about to be proposed, before the
	// worker gets it. It must not block.
	ExpectEntry func(bytes int)
	// Follows returns the epoch that this node vouches for as a voter, or 0: client.Client.Follows.
	// NodeID names the node in those answers.
	Follows func() (epoch uint64)
	NodeID  uint64
	// TaskDelay, if not nil, says how long each task of Start waits after its snapshot. In the
	// simulation, where computing takes no time, it stands for the task's duration.
	TaskDelay func() time.Duration
	// Clock answers the servers that ask for the time. It is called under the service's lock.
	Clock  *clock.Clock
	Logger *zap.Logger
}

// Service is the placement service of one node. Its methods are safe for
// concurrent use and never block; what S answers is delivered on the goroutine
// of one of the callers.
//
// With a sole voter in the meta group S needs no round and no worker to grant
// or answer a query: it is done before Receive returns (unless another
// goroutine is delivering to the same node just then).
type Service struct {
	cfg  Config
	rows pebble.Reader // the engine's, where the meta state is
	// tasksDue wakes the task of Start.
	tasksDue background.Signal

	mu struct {
		sync.Mutex
		state *meta.State
		// applied is the index of the last entry that was applied since the start.
		applied uint64
		seq     *sequencer.Sequencer
		links   map[uint64]*link
		// dirty links have a queue and nobody who delivers it.
		dirty []*link
		// proposals and round wait for the worker.
		proposals []*placementpb.MetaCommand
		round     uint64
		// awake: Wake was called and Drive has not run since.
		awake bool
		// wanted: something waits for the worker.
		wanted     bool
		handedOver []func()
		// leaving: after HandOver this node does not begin to lead,
		// for that raises the bound.
		leaving   bool
		departure departure
		// told is what the next Drive calls without the lock.
		told []func()
	}
}

// link is the way to one node.
type link struct {
	deliver func(*placementpb.FromSequencer)
	queue   []*placementpb.FromSequencer
	spare   []*placementpb.FromSequencer
	// delivering: a goroutine delivers the queue; others only add to it.
	delivering bool
	// These say that a cut that changes more than R and m is in the queue, or in the batch that is
	// being delivered.
	urgentQueued, urgentInBatch bool
	// question asks for the time, and waits for the next message of its session. It may be nil.
	question *placementpb.ToSequencer
}

// Open loads the meta state from the engine. Errors are those of meta.Load.
func Open(r pebble.Reader, cfg Config) (*Service, error) {
	cfg.Sequencer.EnsureDefaults()
	cfg.Sequencer.ProposeAtCut = true // only the worker can propose, and it cuts first
	st, err := meta.Load(r)
	if err != nil {
		return nil, fmt.Errorf("placement: %w", err)
	}
	s := &Service{cfg: cfg, rows: r}
	s.cfg.Sequencer.WakeTasks = s.tasksDue.Notify
	s.mu.state = st
	s.mu.seq = sequencer.New(s.cfg.Sequencer)
	s.mu.links = map[uint64]*link{}
	return s, nil
}

// Attach makes deliver the way to a node: it gets what S says to the node, in
// order, one call at a time. deliver must not block; it may call the service.
// It replaces the node's way before; detach removes it. If S leads, the node is
// told to subscribe.
func (s *Service) Attach(nodeID uint64, deliver func(*placementpb.FromSequencer)) (detach func()) {
	l := &link{deliver: deliver}
	s.mu.Lock()
	s.mu.links[nodeID] = l
	if hello := s.mu.seq.Hello(); hello != nil {
		s.enqueueLocked(l, hello)
	}
	s.unlockAndDeliver()
	return func() {
		s.mu.Lock()
		if s.mu.links[nodeID] == l {
			delete(s.mu.links, nodeID)
			s.mu.seq.Control().Presence.Disconnected(nodeID)
			s.dropProxiesLocked()
		}
		s.mu.Unlock()
	}
}

// dropProxiesLocked ends the sessions of the standalone proxies that are not attached.
func (s *Service) dropProxiesLocked() {
	s.mu.seq.DropProxies(func(id uint64) bool { return s.mu.links[id] != nil })
}

// nodesLocked returns the attached nodes in order, so that what goes to all does not depend on map order.
func (s *Service) nodesLocked() []uint64 { return slices.Sorted(maps.Keys(s.mu.links)) }

// maxBatch bounds the messages that are handled under one hold of the lock.
const maxBatch = 64

// Receive gives the sequencer a message of a node, and owns it from then on. Unless this node
// leads the meta group, the message is dropped: its sender will hear from the next sequencer.
func (s *Service) Receive(m *placementpb.ToSequencer) {
	s.receive([]*placementpb.ToSequencer{m})
}

// ReceiveAll is Receive for messages that have arrived together. They share the lock, a confirmation
// round and a wake-up of the worker. The caller keeps the slice.
func (s *Service) ReceiveAll(messages []*placementpb.ToSequencer) {
	for batch := range slices.Chunk(messages, maxBatch) {
		s.receive(batch)
	}
}

func (s *Service) receive(batch []*placementpb.ToSequencer) {
	var follows uint64
	for _, m := range batch {
		s.expectEntry(m)
		if m.GetWitness() != nil {
			follows = s.cfg.Follows()
		}
	}
	s.mu.Lock()
	for _, m := range batch {
		if m.GetWitness() != nil {
			s.witnessLocked(m, follows)
			continue
		}
		s.noteTimeLocked(m)
		s.mu.seq.Receive(m)
		if s.mu.departure.phase == dismissing {
			s.mu.wanted = true // it may be the last node that the departure waits for
		}
		s.readyLocked()
	}
	s.unlockAndDeliver()
}

// expectEntry announces the entry that a message will cause, if that may be large.
func (s *Service) expectEntry(m *placementpb.ToSequencer) {
	if commit := m.GetTxnCommit(); commit != nil {
		s.cfg.ExpectEntry(proto.Size(commit))
	}
	if ingest := m.GetFollow().GetIngest(); ingest != nil {
		s.cfg.ExpectEntry(proto.Size(ingest))
	}
}

// Query answers a query at once, or says that it cannot; then the caller sends
// it with Receive. marks must have the length of ranges; marks[i] becomes m of
// ranges[i] (R5). It does not overtake an urgent cut, because the node takes an
// answer as proof that its copy of the cluster's state has every acknowledged change.
func (s *Service) Query(nodeID, session, permit uint64, ranges []*placementpb.RangeEpoch, marks []int64) (revision, compacted int64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.mu.links[nodeID]; l != nil && (l.urgentQueued || l.urgentInBatch) {
		return 0, 0, false
	}
	return s.mu.seq.QueryNow(nodeID, session, permit, ranges, marks)
}

// HandOver stops S without leaving a gap in the revisions (R2) and calls done
// when that is committed, or at once when this node does not lead. done runs on
// the worker or the caller and must not block. If leadership is lost meanwhile
// done is called too.
func (s *Service) HandOver(done func()) {
	s.mu.Lock()
	s.mu.leaving = true
	s.mu.seq.HandOver()
	s.readyLocked()
	if s.mu.seq.HandedOver() {
		defer done()
	} else {
		s.mu.handedOver = append(s.mu.handedOver, done)
	}
	s.unlockAndDeliver()
}

// locked returns the result of a call under the service's lock.
func locked[T any](s *Service, f func() T) T {
	s.mu.Lock()
	defer s.mu.Unlock()
	return f()
}

// ofState returns a part of the meta state, as far as this node has applied the meta log.
func ofState[T any](s *Service, part func(*meta.State) T) T {
	return locked(s, func() T { return part(s.mu.state) })
}

// Stats says how S stands.
func (s *Service) Stats() sequencer.Stats { return locked(s, s.mu.seq.Stats) }

// Leases says how the leases stand, as S has them; all 0 where S does not lead.
func (s *Service) Leases() sequencer.LeaseStats { return locked(s, s.mu.seq.LeaseStats) }

// ClusterID is the cluster's id, 0 before it is bootstrapped.
func (s *Service) ClusterID() uint64 {
	return ofState(s, func(st *meta.State) uint64 { return st.ClusterID })
}

// Version is the cluster version as far as this node has applied the meta log.
func (s *Service) Version() placementpb.Version { return ofState(s, (*meta.State).Version) }

// FollowState is the follow state as far as this node has applied the meta log, or nil.
func (s *Service) FollowState() *placementpb.FollowState { return ofState(s, (*meta.State).Follow) }

// readyLocked takes what S wants done: messages into the queues of their links,
// the rest for the worker.
func (s *Service) readyLocked() {
	for {
		out := s.mu.seq.Ready()
		s.mu.wanted = s.mu.wanted || out.CutsDue || len(out.Proposals) > 0 || out.Round != 0
		if out.Empty() {
			return
		}
		s.mu.proposals = append(s.mu.proposals, out.Proposals...)
		s.mu.round = cmp.Or(out.Round, s.mu.round) // A later round confirms an earlier one that has not begun.
		for _, e := range out.Messages {
			if l := s.mu.links[e.NodeID]; l != nil {
				s.enqueueLocked(l, e.Message)
				l.urgentQueued = l.urgentQueued || out.UrgentCuts
			}
		}
	}
}

// helloLocked tells all nodes to subscribe, if S leads a cluster.
func (s *Service) helloLocked() {
	for _, id := range s.nodesLocked() {
		if hello := s.mu.seq.Hello(); hello != nil {
			s.enqueueLocked(s.mu.links[id], hello)
		}
	}
}

func (s *Service) enqueueLocked(l *link, m *placementpb.FromSequencer) {
	if len(l.queue) == 0 && !l.delivering {
		s.mu.dirty = append(s.mu.dirty, l)
	}
	s.answerTimeLocked(l, m)
	l.queue = append(l.queue, m)
}

// unlockAndDeliver releases the lock and then delivers what is queued for nodes
// that nobody delivers to, and wakes the worker if there is work for it.
func (s *Service) unlockAndDeliver() {
	for len(s.mu.dirty) > 0 {
		l := s.mu.dirty[len(s.mu.dirty)-1]
		s.mu.dirty = s.mu.dirty[:len(s.mu.dirty)-1]
		l.delivering = true
		for len(l.queue) > 0 {
			batch := l.queue
			l.queue = l.spare[:0]
			l.urgentInBatch = l.urgentQueued
			l.urgentQueued = false
			s.mu.Unlock()
			for _, m := range batch {
				l.deliver(m)
			}
			clear(batch)
			s.mu.Lock()
			l.spare = batch
			l.urgentInBatch = false
		}
		l.delivering = false
	}
	wake := s.mu.wanted && !s.mu.awake
	s.mu.awake = s.mu.awake || wake
	s.mu.Unlock()
	if wake {
		s.cfg.Wake()
	}
}

// Apply implements the state machine of the meta group: it applies a committed
// entry and stages the rows that changed. An error is a fault; see meta.
func (s *Service) Apply(b *pebble.Batch, index, term uint64, data []byte) error {
	if len(data) == 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.mu.applied = index
		return nil // raft's own first entry of a term
	}
	cmd, err := meta.DecodeCommand(data)
	if err != nil {
		return fmt.Errorf("placement: entry %d: %w", index, err)
	}
	if invariants.Enabled {
		s.verifyStored(b, index)
	}
	s.mu.Lock()
	state := s.mu.state
	changes, err := s.applyLocked(index, term, cmd)
	s.mu.Unlock()
	if err == nil {
		err = state.Stage(b, changes) // Only this worker changes the state, so that needs no lock.
	}
	if err != nil {
		return fmt.Errorf("placement: %w", err)
	}
	return nil
}

// applyLocked applies a command to the state in memory, and tells the sequencer.
func (s *Service) applyLocked(index, term uint64, cmd *placementpb.MetaCommand) (meta.Changes, error) {
	s.mu.applied = index
	changes, err := s.mu.state.Apply(index, term, cmd)
	if err != nil {
		return changes, err
	}
	if !changes.Ignored {
		s.mu.seq.Applied(index, cmd)
		if cmd.GetBootstrap() != nil {
			// Before this there was no cluster for nodes to belong to.
			s.helloLocked()
		}
		s.mu.wanted = true // what waited for it leaves with the next Drive
	}
	return changes, nil
}

// ApplyConfChange implements the state machine of the meta group. Who votes in it is
// Raft's to know; no release so far adds a context.
func (s *Service) ApplyConfChange(_ *pebble.Batch, index, _ uint64, _ *raftpb.ConfState, context []byte) error {
	if len(context) > 0 {
		return fmt.Errorf("placement: entry %d: a configuration change with a context of %d bytes, of a newer release", index, len(context))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.applied = index
	s.mu.seq.Control().ReconcileSoon()
	s.mu.wanted = true
	return nil
}

// AppliedState implements the state machine of the meta group: it has nothing
// beside its rows.
func (s *Service) AppliedState(dst []byte) []byte { return dst }

// NeedsCommitted implements the state machine too: no entry reads the engine.
func (s *Service) NeedsCommitted([]byte) bool { return false }

// Restored implements the state machine of the meta group: its rows were replaced by
// those of a snapshot, which only a replica that does not lead gets. S, if it has not
// noticed that it leads no more, ends here: it judged on the state of before.
func (s *Service) Restored(index, term uint64) error {
	st, err := meta.Load(s.rows)
	if err != nil {
		return fmt.Errorf("placement: snapshot at entry %d of term %d: %w", index, term, err)
	}
	s.mu.Lock()
	if s.mu.seq.Leading() {
		s.stepDownLocked()
	}
	s.mu.state = st
	s.mu.wanted = true
	s.unlockAndDeliver()
	return nil
}
