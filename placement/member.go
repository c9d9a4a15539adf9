package placement

import (
	"encoding/binary"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Group is what the service needs of the Raft group that replicates its state.
type Group interface {
	Term() uint64
	// Serving says that this node leads and has applied an entry of its term.
	Serving() bool
	// SoleVoter says that the configuration is this node alone.
	SoleVoter() bool
	// Partners returns the voters each of which is a majority together with this one.
	Partners() []uint64
	// Propose offers an entry; an error says that it will never be in the log.
	Propose(data []byte) error
	// ReadIndex begins a round that confirms leadership; the answer comes with
	// the context, or never.
	ReadIndex(ctx []byte) error
	// Resign gives leadership up, so that an election in a later term follows,
	// which this node may win. Without effect if it does not lead any more.
	Resign() error
	// Heir returns the voter that could take over, the one asked for or, for 0, the best:
	// near, if it gets the log as it comes. 0 if there is none.
	Heir(to uint64) (heir uint64, near, caughtUp bool)
	// TransferLeader has another voter campaign when it has the whole log. Proposals are
	// refused until it leads, or until TransferLeader(0) gives it up.
	TransferLeader(to uint64) error
	// Progress returns what the leader knows of each replica of the applied configuration.
	Progress() []*rangepb.ReplicaProgress
	// ChangeReplica proposes one change of the configuration. ChangePending reports that one
	// is proposed and not applied.
	ChangeReplica(c *rangepb.ReplicaChange, context []byte) error
	ChangePending() bool
}

// maxProposedBytes bounds what one Drive proposes, but for the last entry: the group
// stages all of it into one batch of the engine.
const maxProposedBytes = 64 << 20

// Member is the service's side of the meta group's member in the store. The
// one who drives the group (the store's worker) calls, in a loop until the
// group has nothing to do:
//
//	member.Follow()                 // before messages of the round before leave
//	member.Drive()
//	work := group.Ready(batch)      // calls Service.Apply
//	member.Confirmed(ctx)           // for each confirmed round in work
//
// and Drive once more at the end. It is not safe for concurrent use.
type Member struct {
	s     *Service
	group Group
	// led is the newest term in which S was told to lead.
	led uint64
}

// NewMember returns the member of the service on the group.
func NewMember(s *Service, g Group) *Member { return &Member{s: s, group: g} }

// Drive tells S whether this node leads, gives the group what S proposed, begins
// a round if S wants one, brings cuts up to date and delivers what S says.
func (m *Member) Drive() {
	s := m.s
	s.mu.Lock()
	s.mu.awake = false
	seq := s.mu.seq
	m.maybeStepDownLocked()
	if term := m.group.Term(); m.group.Serving() && term > m.led && !s.mu.leaving {
		m.led = term
		s.cfg.Logger.Info("became the sequencer", zap.Uint64("epoch", term), zap.Int64("bound", s.mu.state.Bound),
			zap.Int("ranges", s.mu.state.Len()))
		seq.SetVoters(m.group.SoleVoter(), m.group.Partners())
		seq.Lead(term, s.mu.state)
		s.helloLocked()
	}
	seq.SetVoters(m.group.SoleVoter(), m.group.Partners())
	m.reconcileLocked()
	m.departLocked()
	seq.Cut()
	s.readyLocked()
	s.mu.wanted = false
	m.proposeLocked()
	if round := s.mu.round; round != 0 {
		s.mu.round = 0
		// An error says that leadership is lost: the next Drive sees it. A
		// round that is lost is begun again by a later tick.
		if err := m.group.ReadIndex(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, m.led), round)); err != nil {
			s.cfg.Logger.Debug("round not begun", zap.Error(err))
		}
	}
	s.mu.wanted = s.mu.wanted || len(s.mu.proposals) > 0
	done := s.mu.told
	if seq.HandedOver() {
		done, s.mu.handedOver = append(s.mu.handedOver, done...), nil
	}
	s.mu.told = nil
	s.unlockAndDeliver()
	for _, f := range done {
		f()
	}
}

// proposeLocked gives the group the waiting proposals, in order. It may release the lock meanwhile.
func (m *Member) proposeLocked() {
	s := m.s
	for bytes := 0; len(s.mu.proposals) > 0 && bytes < maxProposedBytes; {
		cmd := s.mu.proposals[0]
		s.mu.proposals[0] = nil
		s.mu.proposals = s.mu.proposals[1:]
		size, err := m.propose(cmd)
		if err != nil {
			// The sequencer validated every later command as if this one
			// would commit, so it cannot continue without it.
			s.cfg.Logger.Warn("meta group proposal dropped", zap.Uint64("epoch", m.led), zap.Error(err))
			m.s.stepDownLocked()
			m.resign()
			s.readyLocked()
			return
		}
		bytes += size
	}
}

// propose gives the group an entry. It lets requests pass while a transaction's values are copied, because
// nothing joins or changes that entry once it has left the sequencer.
func (m *Member) propose(cmd *placementpb.MetaCommand) (size int, err error) {
	if cmd.GetTransaction() != nil {
		m.s.mu.Unlock()
		defer m.s.mu.Lock()
	}
	data := meta.EncodeCommand(cmd)
	return len(data), m.group.Propose(data)
}

// Follow ends S if this node does not lead any more. It must run after the group has heard
// of a later term and before a vote in that term leaves: until a majority has voted for
// another, S with the node that it answers is one (R1).
func (m *Member) Follow() {
	m.s.mu.Lock()
	m.maybeStepDownLocked()
	m.s.mu.Unlock()
}

func (m *Member) maybeStepDownLocked() {
	if m.s.mu.seq.Leading() && (!m.group.Serving() || m.group.Term() != m.led) {
		m.s.cfg.Logger.Info("sequencer stepped down", zap.Uint64("epoch", m.led))
		m.s.stepDownLocked()
	}
}

func (s *Service) stepDownLocked() {
	s.mu.seq.StepDown()
	s.mu.proposals, s.mu.round = nil, 0
}

// resign ends the node's leadership after S has given up. S cannot begin anew
// in the term: its epoch is the term (R0), and entries of before may still be
// applied. And while this node leads, nobody else can.
func (m *Member) resign() {
	if err := m.group.Resign(); err != nil {
		// A fault of the group: who drives it hears of it and stops the node.
		m.s.cfg.Logger.Error("failed to resign meta group leadership", zap.Uint64("term", m.led), zap.Error(err))
	}
}

// Confirmed says that the round with the context of ReadIndex is confirmed.
// Contexts of earlier terms, and others', are ignored.
func (m *Member) Confirmed(ctx []byte) {
	if len(ctx) != 16 || binary.BigEndian.Uint64(ctx) != m.led {
		return
	}
	m.s.mu.Lock()
	m.s.mu.seq.Confirmed(binary.BigEndian.Uint64(ctx[8:]))
	m.s.mu.Unlock()
}

// Tick passes one tick of the group to S.
func (m *Member) Tick() {
	m.s.mu.Lock()
	m.s.mu.seq.Tick()
	m.s.dropProxiesLocked()
	m.tickDepartureLocked()
	m.s.mu.Unlock()
}
