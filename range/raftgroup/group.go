// Package raftgroup drives the Raft group of one range, or of the placement
// service, on one node: it turns raft's requests into rows of an engine batch,
// applies what is committed to a state machine, and says what must be durable
// before which message may leave. It starts no goroutine, reads no clock and
// commits nothing: the store does.
package raftgroup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/range/raftlog"
)

// ErrNotLeader says that this replica is not the leader, or hands leadership
// over: nothing was proposed or asked.
var ErrNotLeader = errors.New("raftgroup: not leader")

// ErrNotServing says that the leader has not yet applied an entry of its own
// term, so it cannot confirm a read: its commit index may be behind. raft makes
// this check itself only in groups of more than one voter.
var ErrNotServing = errors.New("raftgroup: leader has not applied its own term")

// ErrSnapshot says that the message of a snapshot arrived without its data.
var ErrSnapshot = errors.New("raftgroup: a snapshot without its data")

// ErrLostEntries says that the leader has from this replica an acknowledgement of
// entries that it does not have: its disk has lost what was synced, or is another
// one. The group stops: its votes are worth nothing.
var ErrLostEntries = errors.New("raftgroup: entries that were acknowledged are lost")

// ErrApply says that the Machine refused a committed entry: damage, a bug, or a
// fault of the engine. The entries before it are applied.
var ErrApply = errors.New("raftgroup: apply")

// Limits that are the same for all groups. A node runs thousands of groups on a few
// workers, so each group's messages, unacknowledged entries and retained log are
// bounded in bytes, and one apply cannot hold a worker for long.
const (
	maxSizePerMsg    = 256 << 10 // 0 would make raft panic
	maxCommittedSize = 4 << 20   // bounds one apply; 0 likewise
	maxInflightMsgs  = 256
	maxInflightBytes = 8 << 20
	defaultElection  = 10
	defaultKeep      = 256
	defaultKeepBytes = 256 << 10
	truncateEntries  = 64       // entries worth a truncation: one row of state each time
	truncateBytes    = 64 << 10 // or bytes
	defaultMaxLog    = 16 << 20
	snapshotFactor   = 4 // of MaxLogBytes, while a snapshot is under way
)

// Group is one replica's part in a Raft group. Its methods say which of them
// leave work for Ready; call Ready after them. It is not safe for concurrent
// use: the shard's worker owns it.
type Group struct {
	id, replica uint64
	rn          *raft.RawNode
	log         *raftlog.Log
	machine     Machine
	cut         cutter
	maxBatch    int             // MaxBatchBytes; less in tests
	proposal    *raftpb.Message // reused by offer

	// uncommitted: entries were applied whose
	// batch is not known to be committed. held are raft's requests to apply that are
	// not done, heldDone how many entries of the first are. short: the next one met a
	// shortage, and waits for a tick.
	uncommitted bool
	held        []*raftpb.Message
	heldDone    int
	short       bool

	// dirty: raft was given something since the last Ready.
	dirty bool
	configuration
	raftState
	// election is the clock of followers and candidates. vote is the last seen.
	election electionTimer
	vote     uint64
	// gone are the other replicas whose nodes are gone.
	gone []uint64
	// prefers is Config.Prefers.
	prefers func(replica uint64) bool
	// own are the messages for the next Ready that raft has not made.
	own []*raftpb.Message
	// Sleep is how the group goes to sleep.
	Sleep Sleep
	// unsynced counts the Works that need a sync and were not reported durable;
	// stalledTicks, the ticks since one of them ended, of a leader alone not;
	// idleTicks, those since something was appended.
	unsynced     int
	stalledTicks int
	idleTicks    int
	// heldBack: the leader waits for syncs of other groups (Driver.SetHeldBack).
	heldBack bool
	offered  bool // A stall has begun a transfer of leadership, which may have ended since.
	slack    slack
	crowding crowding
	marks    commitMarks
	resent   resendCache
	// durableCommit is the highest commit index in a HardState row that is known to
	// be durable, committing the same of rows whose sync is in flight.
	durableCommit, committing uint64
	// sending are the replicas whose snapshots are in flight and not urgent yet.
	sending []uint64
	// restoring is the snapshot that is being installed, nil if none is.
	restoring *restoring
	// durableApplied is the highest index known to be applied durably: a sync
	// that began after it was written has ended.
	durableApplied uint64
	// failed is the fault that stopped the group. Sticky.
	failed error
}

// New returns the group as its log says. An only voter campaigns at once: nobody
// else can lead, so there is nothing to wait for. Errors wrap
// raftlog.ErrCorrupt when the log says what cannot be.
func New(cfg Config) (g *Group, err error) {
	cfg.ElectionTicks, cfg.KeepEntries = cmp.Or(cfg.ElectionTicks, defaultElection), cmp.Or(cfg.KeepEntries, defaultKeep)
	index, _ := cfg.Log.Applied()
	g = &Group{
		id:      cfg.ID,
		replica: cfg.ReplicaID,
		log:     cfg.Log,
		machine: cfg.Machine,
		cut: cutter{
			keepEntries: cfg.KeepEntries, keepBytes: cmp.Or(cfg.KeepBytes, defaultKeepBytes), maxLog: cmp.Or(cfg.MaxLogBytes, defaultMaxLog), budget: cfg.Budget,
			minEntries: min(truncateEntries, cfg.KeepEntries), minBytes: truncateBytes, limit: cfg.LogLimit,
		},
		election: newElectionTimer(cfg.ElectionTicks, cfg.Seed, cfg.ID, cfg.ReplicaID),
		maxBatch: MaxBatchBytes,
	}
	g.Sleep.g, g.slack = g, cfg.SlackTicks
	if g.prefers = cfg.Prefers; g.prefers == nil {
		g.prefers = func(uint64) bool { return true }
	}
	cfg.Log.UseBudget(cfg.Budget)
	defer func() {
		if err != nil {
			cfg.Log.Close()
		}
	}()
	// What the log finds applied may only be visible, when the group was unloaded
	// and is loaded again. What was cut off was applied durably.
	first, _ := cfg.Log.FirstIndex()
	g.durableApplied = first - 1
	defer g.guard(&err)
	_, cs, err := cfg.Log.InitialState()
	if err != nil {
		return nil, err
	}
	g.configure(cs)
	g.rn, err = raft.NewRawNode(&raft.Config{
		ID:                        cfg.ReplicaID,
		ElectionTick:              cfg.ElectionTicks,
		HeartbeatTick:             1,
		Storage:                   storage{cfg.Log, &g.resent},
		Applied:                   index,
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             maxSizePerMsg,
		MaxCommittedSizePerReady:  maxCommittedSize,
		MaxInflightMsgs:           maxInflightMsgs,
		MaxInflightBytes:          maxInflightBytes,
		CheckQuorum:               true,
		PreVote:                   true,
		ReadOnlyOption:            raft.ReadOnlySafe,
		Logger:                    newLogger(cfg.Logger, cfg.ID, cfg.ReplicaID),
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
	})
	if err != nil {
		return nil, fmt.Errorf("group %d: %w", cfg.ID, err)
	}
	st := g.rn.BasicStatus()
	g.term, g.lead, g.state, g.committed = st.HardState.GetTerm(), st.Lead, st.RaftState, st.HardState.GetCommit()
	g.vote = st.HardState.GetVote()
	// What is committed and not applied is work, too.
	g.dirty = true
	if g.onlyVoter {
		err = g.Campaign()
	}
	return g, err
}

func (g *Group) configure(cs *raftpb.ConfState) {
	g.Sleep.keepOnly(slices.Concat(cs.GetVoters(), cs.GetVotersOutgoing(), cs.GetLearners()))
	g.configuration = configurationOf(g.replica, cs)
}

// guard turns the panic that raft answers to a damaged log with into an error,
// and makes it stick. Every other panic is a broken invariant and goes on.
func (g *Group) guard(err *error) {
	if g.log.Corrupt() != nil {
		recover() //nolint:errcheck // the damage is the reason, whatever raft made of it
		*err = fmt.Errorf("group %d: %w", g.id, g.log.Corrupt())
	}
	if *err != nil && errors.Is(*err, raftlog.ErrCorrupt) {
		g.failed = *err
	}
}

// give runs a call that gives raft something to do, unless the group has stopped.
func (g *Group) give(call func() error) (err error) {
	if g.failed != nil {
		return g.failed
	}
	defer g.guard(&err)
	g.dirty = true
	return call()
}

// giveAsLeader is give for a call that only a leader takes. Otherwise it returns ErrNotLeader.
func (g *Group) giveAsLeader(call func() error) error {
	if g.failed == nil && g.state != raft.StateLeader {
		return ErrNotLeader
	}
	err := g.give(call)
	if errors.Is(err, raft.ErrProposalDropped) {
		return ErrNotLeader
	}
	return err
}

// step gives raft a message, or the reason why not.
func (g *Group) step(m *raftpb.Message) error { return g.give(func() error { return g.rn.Step(m) }) }

// post has the next Ready send a message that raft has not made.
func (g *Group) post(m *raftpb.Message) { g.own, g.dirty = append(g.own, m), true }

// Campaign starts an election, unless another replica has the vote of this one and may
// still win.
func (g *Group) Campaign() error {
	if g.lead == raft.None && g.election.pledged > 0 {
		return g.failed
	}
	return g.give(g.rn.Campaign)
}

// Propose offers an entry. ErrNotLeader says that it was not taken and will
// never be in the log: what was evaluated on top of it is wrong, too. nil says
// only that it was offered: it is in the log when Apply is called with it.
// data is copied.
func (g *Group) Propose(data []byte) error {
	if len(data) == 0 {
		panic(fmt.Sprintf("raftgroup: group %d: empty proposal", g.id))
	}
	return g.giveAsLeader(func() error { return g.offer(data) })
}

// offer is RawNode.Propose with one message for all calls. raft copies the entry and forwards no proposal.
func (g *Group) offer(data []byte) error {
	if g.proposal == nil {
		g.proposal = &raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(g.replica), Entries: []*raftpb.Entry{{}}}
	}
	e := g.proposal.Entries[0]
	e.Data = data
	err := g.rn.Step(g.proposal)
	e.Data = nil
	return err
}

// ProposeConfChange offers a change of the configuration. Same answers as
// Propose; a change that raft finds invalid now becomes an entry without effect.
func (g *Group) ProposeConfChange(cc *raftpb.ConfChangeV2) error {
	return g.giveAsLeader(func() error { return g.rn.ProposeConfChange(cc) })
}

// Step takes a message of another replica. Messages that do not fit (from a
// replica that is not a member, local ones) are errors and change nothing.
//
// A MsgSnap is stepped when its data is here and checked: what raft makes of it is
// seen in the next Work. Its Data is the host's to find that data again.
func (g *Group) Step(m *raftpb.Message) error {
	if err := g.checkMessage(m); err != nil {
		return err
	}
	if isCommitHint(m) {
		return g.takeCommitHint(m)
	}
	g.hintCommit(m)
	if fromLeader(m) && m.GetTerm() >= g.term {
		if g.late(m) {
			return nil
		}
		g.election.heard()
		g.cut.hearFirstIndex(m)
	}
	if g.Sleep.heard(m) || g.counter(m) {
		return nil
	}
	if news := g.commitNews(g.log, m); news != nil && g.restoring == nil {
		m = news
	}
	return g.step(m)
}

// Tick says that a tick's time has passed. Time means nothing to a leader that is
// alone: there is nobody to send heartbeats to or to hear from. What met a shortage is
// tried again.
func (g *Group) Tick() (err error) {
	if g.failed != nil {
		return g.failed
	}
	g.Unblock()
	g.resent.tick()
	if g.state != raft.StateLeader {
		return g.tickElection()
	}
	if g.soleVoter || g.Sleep.tick() {
		return nil
	}
	defer g.guard(&err)
	if !g.skipsBeat() {
		g.tickLeader()
	}
	g.leaderTicked()
	g.marks.tick(g.committed, g.election.ticks)
	g.dirty = g.dirty || g.rn.HasReady()
	return nil
}

// tickElection passes a tick of silence to a replica that does not lead.
func (g *Group) tickElection() error {
	if g.stalledTicks++; g.unsynced == 0 {
		g.stalledTicks = 0
	}
	if g.waitsForLeader() {
		return nil
	}
	if g.election.elapsed+1 >= g.election.ticks { // It has no effect before.
		g.election.standing = g.standing()
	}
	forget, campaign := g.election.tick()
	if forget && g.lead != 0 {
		if err := g.ForgetLeader(); err != nil {
			return err
		}
	}
	if campaign && !g.log.Blank() {
		return g.Campaign()
	}
	return nil
}

// ReadIndex starts a round that confirms that this replica is the leader. The
// answer is a ReadState with the same context in the Work of a Ready; none
// comes if leadership is lost. At most once per context. The context is kept.
func (g *Group) ReadIndex(ctx []byte) error {
	if g.failed == nil && g.IsLeader() && !g.Serving() {
		return ErrNotServing
	}
	return g.giveAsLeader(func() error { g.rn.ReadIndex(ctx); return nil })
}

// Resign gives leadership up: this replica becomes a follower of the next term,
// with no leader and no vote given. A sole voter campaigns at once; in a group of
// several whoever's election timeout ends first does, this replica included. What
// was proposed may still be committed; a transfer under way is given up. If raft
// does not lead any more nothing happens.
func (g *Group) Resign() error {
	st := g.rn.BasicStatus()
	if st.RaftState != raft.StateLeader {
		return g.failed
	}
	// raft has no call for it, but any word of a later term ends a leader's.
	err := g.step(&raftpb.Message{Type: raftpb.MsgHeartbeatResp.Enum(), From: new(g.replica), To: new(g.replica), Term: new(st.HardState.GetTerm() + 1)})
	if err != nil || !g.onlyVoter {
		return err
	}
	return g.Campaign()
}

// ForgetLeader makes a follower forget its leader, whose node is known to be
// gone, so that it votes for another. A follower ignores vote requests until its
// election timeout passes, and that never happens to one that gets no ticks.
func (g *Group) ForgetLeader() error { return g.give(g.rn.ForgetLeader) }

// ReportUnreachable says that messages to a replica were lost.
func (g *Group) ReportUnreachable(replica uint64) error {
	return g.give(func() error { g.rn.ReportUnreachable(replica); return nil })
}

// Close gives back what the group holds of the node's budget. The group is not used
// any more.
func (g *Group) Close() { g.log.Close() }
