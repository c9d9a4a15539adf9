package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// electionTimer says when a replica that does not lead acts on the silence of
// its leader. raft could do that by itself, but draws its timeouts from a source
// that nobody can seed, so that no simulation would repeat. So raft's own clock
// runs for leaders only (heartbeats, CheckQuorum, the end of a transfer), and
// followers and candidates have this one:
//
//	ticks of silence   0 ........ ElectionTicks ........ timeout
//	                   believes    forgets the leader     campaigns, draws again
//	                   the leader  and votes for others
//
// As in raft, the timeout lies in [ElectionTicks, 2*ElectionTicks), and a
// replica does not vote against a leader that it has heard within ElectionTicks
// (section 9.6 of the Raft dissertation).
//
// A leader whose node is known to be gone is not waited for: ReplicaGone.
type electionTimer struct {
	ticks   int // ElectionTicks
	elapsed int // ticks of silence
	timeout int
	drawn   uint64 // state of the source of timeouts
	// haste is for how many ticks more timeouts are short, because the leader is known
	// to be gone; they are drawn for so many candidates.
	haste, candidates int
	// pledged is for how many more ticks whoever has this replica's vote may win.
	pledged int
	// silence is how many ticks ago this replica had a leader.
	silence int
	// standing shifts the timeout.
	standing standing
}

// newElectionTimer returns a timer whose timeouts follow from the seed, the
// group and the replica alone.
func newElectionTimer(ticks int, seed, group, replica uint64) electionTimer {
	t := electionTimer{ticks: ticks, drawn: seed ^ mix(group) ^ mix(mix(replica))}
	t.restart()
	return t
}

// heard says that there is a leader: it spoke, or this replica has won. A short timeout that
// was set in haste ends here, or the replica would depose a leader that is one heartbeat late.
func (t *electionTimer) heard() {
	t.elapsed, t.haste, t.silence = 0, 0, 0
	if t.timeout < t.ticks {
		t.restart()
	}
}

// hasten says that the leader is gone: this replica campaigns in its turn, one tick
// after the one before it, and should nobody win soon again.
func (t *electionTimer) hasten(turn, candidates int) {
	t.haste, t.candidates = t.ticks, candidates
	t.elapsed, t.timeout = 0, turn
}

// voted says that the replica has given its vote to another, which may lead soon. To
// campaign meanwhile would only take its majority away.
func (t *electionTimer) voted() {
	t.pledged = t.ticks
	if t.haste > 0 {
		t.pledged = hasteTicks
	}
}

// hasteTicks are the shortest timeout: whoever was voted for has won by then.
const hasteTicks = 2

// restart begins anew with another timeout: a term, a vote, a role has changed.
func (t *electionTimer) restart() {
	t.elapsed = 0
	t.drawn += 0x9e3779b97f4a7c15 // the odd step of splitmix64
	if t.haste > 0 {
		t.timeout = hasteTicks + int(mix(t.drawn)%uint64(2*t.candidates))
		return
	}
	t.timeout = t.ticks + int(mix(t.drawn)%uint64(t.ticks))
}

// tick passes one tick of silence and says what is to be done now.
func (t *electionTimer) tick() (forget, campaign bool) {
	t.elapsed++
	t.silence++
	t.haste = max(0, t.haste-1)
	t.pledged = max(0, t.pledged-1)
	forget = t.elapsed == t.ticks
	if campaign = t.elapsed >= t.due(); campaign {
		t.restart()
	}
	return forget, campaign
}

// mix is the output function of splitmix64 (Steele, Lea and Flood, "Fast
// splittable pseudorandom number generators", 2014).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// fromLeader says that only the leader of a message's term sends such a message.
func fromLeader(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		return true
	}
	return false
}

// ReplicaGone says that the node of another replica is gone, or that it is back. A leader
// that is gone is forgotten at once, and those that are left stand for election: one of
// them now, each further one a tick later. Should the leader live after all, nothing comes
// of it, for those that hear it do not vote (PreVote). A replica without a leader, as after
// the start of all nodes, does not wait for its timeout either when another one is back: it
// may have been missing for a majority.
func (g *Group) ReplicaGone(replica uint64, gone bool) error {
	g.gone = slices.DeleteFunc(g.gone, func(id uint64) bool { return id == replica })
	if !gone {
		if g.failed == nil && g.rn.BasicStatus().Lead == raft.None && !g.log.Blank() {
			if turn, candidates := g.turn(); candidates > 0 {
				g.election.hasten(turn+g.hasteDelay(), candidates)
			}
		}
		return g.failed
	}
	g.gone = append(g.gone, replica)
	if g.vote == replica {
		g.election.pledged = 0
	}
	if g.failed != nil || g.rn.BasicStatus().Lead != replica || g.log.Blank() {
		return g.failed
	}
	if err := g.ForgetLeader(); err != nil {
		return err
	}
	turn, candidates := g.turn()
	if candidates == 0 {
		return nil // it does not vote itself
	}
	g.election.hasten(turn+g.hasteDelay(), candidates)
	if turn > 0 {
		return nil
	}
	g.election.restart()
	return g.Campaign()
}

// late says that a leader's message was under way when its node went. It is not heard in the tick
// in which that is told: this replica would believe in the leader for an election timeout. If
// only a connection broke, the next heartbeat is.
func (g *Group) late(m *raftpb.Message) bool {
	return g.election.haste == g.election.ticks && slices.Contains(g.gone, m.GetFrom())
}

// counter answers a request for a pre-vote with one for the sender's, and reports whether it
// has. Two replicas that are left of three, and stand at the same moment, would each get the
// other's pre-vote, then vote for themselves, and nobody would lead until a timeout has passed. So
// the one whose turn is earlier has the other vote for it, unless the other's log is ahead.
func (g *Group) counter(m *raftpb.Message) bool {
	if m.GetType() != raftpb.MsgPreVote || g.state != raft.StatePreCandidate || m.GetTerm() != g.term+1 || g.election.elapsed >= hasteTicks {
		return false
	}
	index, _ := g.log.LastIndex()
	term, err := g.log.Term(index)
	if err != nil || m.GetLogTerm() > term || m.GetLogTerm() == term && m.GetIndex() > index {
		return false
	}
	// Of two that count each other among those that are left only one comes first, so they do
	// not answer each other's answers.
	if turn, candidates := g.turn(); turn != 0 || candidates != 2 || slices.Contains(g.gone, m.GetFrom()) {
		return false
	}
	g.post(&raftpb.Message{Type: raftpb.MsgPreVote.Enum(), From: &g.replica, To: m.From, Term: m.Term, LogTerm: &term, Index: &index})
	return true
}

// CannotStand reports whether this replica does not lead and has waited for its disk for so long
// that it is no use to elect it: its vote for itself would not leave. The only voter is waited
// for, for there is nobody else. A replica without a vote can never stand.
func (g *Group) CannotStand() bool {
	return g.state != raft.StateLeader && (g.nonVoter || !g.onlyVoter && g.stalledTicks >= standTicks)
}

// standTicks is half of the shortest election timeout by default.
const standTicks = defaultElection / 2

// turn is how many voters whose nodes are not gone stand for election before this one, and how
// many there are. The order is that of the ids, and begins elsewhere in each group, so that
// the leaders of a node that dies are spread over the others (rangepb.RangeDescriptor.Turn).
// Preferred voters come before all others.
func (g *Group) turn() (turn, candidates int) {
	var voters []uint64
	g.rn.WithProgress(func(id uint64, typ raft.ProgressType, _ tracker.Progress) {
		if typ == raft.ProgressTypePeer {
			voters = append(voters, id)
		}
	})
	if !slices.Contains(voters, g.replica) {
		return 0, 0
	}
	first := int(g.id % uint64(len(voters)))
	before, own := true, g.prefers(g.replica)
	for _, id := range slices.Concat(voters[first:], voters[:first]) {
		if slices.Contains(g.gone, id) {
			continue
		}
		candidates++
		before = before && id != g.replica
		if preferred := g.prefers(id); preferred == own && before || preferred && !own {
			turn++
		}
	}
	return turn, candidates
}
