package raftgroup

import (
	"cmp"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// Sleep is how a group with nothing to do leaves the memory of all its nodes (R10). Its
// leader sees to it that the others have everything, durably, and then says good night.
// Both are heartbeats, of which raft does not look at these fields:
//
//	leader    MsgHeartbeat      index            is all up to here applied on your disk?
//	follower  MsgHeartbeatResp  index            it is
//	leader    MsgHeartbeat      index, log term  this is the end of the log: sleep
//	follower  MsgHeartbeatResp  index, log term  good night
//
// While a leader says good night its clock stands still: it sends no other heartbeats,
// which would wake who sleeps, and misses no answers to them. Who does not hear it stays
// awake, stands for election after a while, and so wakes the others: an election too many
// and no harm.
//
// What it says is for who owns the replica: the group itself does not know who needs it.
type Sleep struct {
	g *Group
	// others, of a leader: in the order of ids.
	others []sleeper
	// begun: the leader says good night, for so many ticks now.
	begun bool
	ticks int
	// sync: what is applied must become durable, or a question waits for it.
	sync bool
	// question is the leader's, not answered yet.
	question *raftpb.Message
	// told: the leader has said good night, and nothing else since.
	told bool
}

// sleeper is what a leader knows of another replica.
type sleeper struct {
	id     uint64
	silent int    // ticks since it was heard
	heard  bool   // at all, by this leader
	has    uint64 // is applied there, durably
	asked  bool   // in this tick
	asleep bool
	// recalled is for how many more ticks its answer to End is awaited.
	recalled int
}

// recallTicks bounds the wait for a replica that was told to sleep, and then called again.
const recallTicks = 2

// aloneTimeouts is after how many election timeouts without a leader a replica that nobody
// needs may as well sleep: it is cut off, or the others sleep.
const aloneTimeouts = 20

// Wakes says whether a message of another replica is a reason to be awake. Answers are
// not, and neither is good night.
func Wakes(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp, raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		return false
	case raftpb.MsgHeartbeat:
		return m.GetLogTerm() == 0
	}
	return true
}

// Settled says whether every replica that is up has applied the whole log, durably. Where
// that is not known the leader asks; call it again after the answers. A replica is up that
// was heard within an election timeout and whose node is not gone.
func (s *Sleep) Settled() bool {
	g := s.g
	last, _ := g.log.LastIndex()
	if applied, _ := g.log.Applied(); applied < last || g.state != raft.StateLeader || g.restoring != nil {
		return false
	}
	settled := g.durableApplied >= last
	if !settled && !s.sync {
		s.sync, g.dirty = true, true
	}
	s.each(func(o *sleeper, pr *tracker.Progress) {
		if !s.up(o) || o.has >= last && pr.State == tracker.StateReplicate {
			return
		}
		settled = false
		if pr.Match == last && !o.asked {
			o.asked = true
			s.say(o.id, last, 0)
		}
	})
	// A large log stays loaded, where the node's budget counts it and can have it truncated.
	return settled && (g.soleVoter || !g.cut.isLong(g.log) || g.log.Bytes() <= g.cut.maxLog)
}

// Begin has the leader say good night. The replica may be unloaded when Busy is false.
func (s *Sleep) Begin() {
	s.begun, s.ticks, s.g.cut.due = true, 0, true
	for i := range s.others {
		s.others[i].asleep = false
	}
	s.goodNight()
}

// End says that the leader is needed again. It calls those that sleep.
func (s *Sleep) End() {
	if !s.begun {
		return
	}
	s.begun = false
	for i := range s.others {
		s.others[i].recalled = recallTicks
	}
	if !s.g.soleVoter {
		// A round of ReadIndex begins with heartbeats, at once. If this replica leads no
		// more, nobody is to be called.
		_ = s.g.ReadIndex([]byte("wake"))
	}
}

// Recalling reports whether a live replica has not yet answered End. It may have unloaded and begun
// an election, which would make the result of any new proposal ambiguous.
func (s *Sleep) Recalling() bool {
	return slices.ContainsFunc(s.others, func(o sleeper) bool { return o.recalled > 0 && s.up(&o) })
}

// Busy says that the replica has something to do before it can sleep.
func (s *Sleep) Busy() bool {
	return s.question != nil || len(s.g.own) > 0 || s.begun && s.ticks < s.g.election.ticks && slices.ContainsFunc(s.others, func(o sleeper) bool {
		return s.up(&o) && !o.asleep
	})
}

// Told says that the leader has said good night to this replica, and nothing since.
func (s *Sleep) Told() bool { return s.told }

// Alone says that this replica has had no leader for so long that it may sleep, if nobody
// needs it.
func (s *Sleep) Alone() bool {
	return s.g.state != raft.StateLeader && s.g.election.silence >= aloneTimeouts*s.g.election.ticks
}

// Hears says whether this leader has heard another replica within an election timeout, and
// its node is not gone.
func (s *Sleep) Hears(id uint64) bool { return s.up(s.other(id)) }

func (s *Sleep) up(o *sleeper) bool {
	return o.silent < s.g.election.ticks && !slices.Contains(s.g.gone, o.id)
}

// each visits the other replicas of the configuration.
func (s *Sleep) each(visit func(*sleeper, *tracker.Progress)) {
	s.g.rn.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id != s.g.replica {
			visit(s.other(id), &pr)
		}
	})
}

// knows reports whether an id is that of another replica of the configuration. Nothing is kept
// of others, whoever speaks.
func (s *Sleep) knows(id uint64) (found bool) {
	if slices.ContainsFunc(s.others, func(o sleeper) bool { return o.id == id }) {
		return true
	}
	s.each(func(o *sleeper, _ *tracker.Progress) { found = found || o.id == id })
	return found
}

func (s *Sleep) other(id uint64) *sleeper {
	i, found := slices.BinarySearchFunc(s.others, id, func(o sleeper, id uint64) int { return cmp.Compare(o.id, id) })
	if !found {
		s.others = slices.Insert(s.others, i, sleeper{id: id})
	}
	return &s.others[i]
}

// keepOnly forgets the replicas that have left the configuration.
func (s *Sleep) keepOnly(ids []uint64) {
	s.others = slices.DeleteFunc(s.others, func(o sleeper) bool { return !slices.Contains(ids, o.id) })
}

func (s *Sleep) goodNight() {
	last, _ := s.g.log.LastIndex()
	term, err := s.g.log.Term(last)
	if err != nil {
		return // damage, which sticks in the log
	}
	for i := range s.others {
		if o := &s.others[i]; s.up(o) && !o.asleep && o.has == last {
			s.say(o.id, last, term)
		}
	}
}

func (s *Sleep) say(to, index, term uint64) {
	m := &raftpb.Message{
		Type: raftpb.MsgHeartbeat.Enum(), From: new(s.g.replica), To: new(to), Term: new(s.g.term), Commit: new(index), Index: new(index),
	}
	if term != 0 {
		m.LogTerm = new(term)
	}
	s.g.post(m)
}

// restart says that the replica leads from now on, or does no more.
func (s *Sleep) restart() {
	*s = Sleep{g: s.g, question: s.question}
	s.g.election.silence = 0
}

// waits says that something waits for what is applied to be durable.
func (s *Sleep) waits() bool { return s.sync || s.question != nil }

// tick passes a tick of a leader. It reports whether the leader's clock stands still.
func (s *Sleep) tick() (still bool) {
	for i := range s.others {
		s.others[i].silent++
		s.others[i].asked = false
		s.others[i].recalled = max(s.others[i].recalled-1, 0)
	}
	if !s.begun {
		return false
	}
	s.ticks++
	s.goodNight()
	return true
}

// heard takes a message of another replica. It reports whether it is not for raft. A request for a
// pre-vote does not make its sender count as up, because one that receives nothing keeps sending them.
func (s *Sleep) heard(m *raftpb.Message) (ours bool) {
	if s.g.state != raft.StateLeader {
		s.told = false
		s.question = nil
		if m.GetType() == raftpb.MsgHeartbeat && m.GetIndex() != 0 {
			s.question = m
		}
		return false
	}
	if !s.knows(m.GetFrom()) || m.GetType() == raftpb.MsgPreVote {
		return false
	}
	o := s.other(m.GetFrom())
	o.silent, o.heard = 0, true
	if m.GetType() != raftpb.MsgHeartbeatResp || m.GetTerm() != s.g.term {
		return false
	}
	o.has = max(o.has, m.GetIndex())
	if len(m.GetContext()) > 0 { // it answers a round of ReadIndex
		o.recalled = 0
	}
	if s.begun && m.GetLogTerm() != 0 {
		o.asleep = true
	}
	// Raft could answer with an entry, and wake it.
	return s.begun
}

// ready answers the leader's question, if it can. It asks for the sync of a batch that what is applied waits for.
func (s *Sleep) ready(b *pebble.Batch, w *Work) error {
	g := s.g
	if err := s.answer(); err != nil {
		return err
	}
	applied, _ := g.log.Applied()
	if s.sync && g.durableApplied < applied && g.unsynced == 0 && !w.NeedsSync {
		// An empty record: the sync covers every batch before it.
		if err := b.LogData(nil, nil); err != nil {
			return err
		}
		w.NeedsSync = true
	}
	s.sync = s.sync && g.durableApplied < applied
	return nil
}

// answer answers the question of the leader, if there is one. One that waits for a sync stays.
func (s *Sleep) answer() error {
	g, q := s.g, s.question
	if q == nil {
		return nil
	}
	applied, _ := g.log.Applied()
	current := q.GetTerm() == g.term && q.GetFrom() == g.lead
	if current && applied >= q.GetIndex() && g.durableApplied < q.GetIndex() {
		s.sync = true
		return nil
	}
	s.question = nil
	if !current || applied < q.GetIndex() {
		return nil // it is asked again
	}
	last, _ := g.log.LastIndex()
	term, err := g.log.Term(last)
	if err != nil {
		return err
	}
	s.told = q.GetLogTerm() == term && q.GetIndex() == last
	if s.told || q.GetLogTerm() == 0 {
		g.own = append(g.own, &raftpb.Message{
			Type: raftpb.MsgHeartbeatResp.Enum(), From: new(g.replica), To: q.From, Term: new(g.term), Index: q.Index, LogTerm: q.LogTerm,
		})
	}
	return nil
}
