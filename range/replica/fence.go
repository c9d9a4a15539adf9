package replica

import "github.com/hawser-kv/hawser/proto/placementpb"

// takeFencePoll keeps a new sequencer's question whether a term has ended (R13). The range needs
// a leader for that.
func (r *Replica) takeFencePoll(m *placementpb.FromSequencer) {
	r.fencePoll = m
	r.leader.need()
}

// answerFencePoll reports once an entry of a later term is applied. That entry is committed, so
// nothing that the polled term's leader appends from now on can be.
func (r *Replica) answerFencePoll() {
	term := r.applier.visible.term
	if r.fencePoll == nil || term <= r.fencePoll.GetFencePoll().Term {
		return
	}
	r.cfg.Link.Send(&placementpb.ToSequencer{Session: r.fencePoll.Session, Body: &placementpb.ToSequencer_FenceReport{
		FenceReport: &placementpb.RangeTerm{RangeId: r.rangeID, Term: term}}})
	r.fencePoll = nil
}

// followerLag is what a leader last found out about its followers.
type followerLag struct {
	behind bool
	// nextLook is the first tick at which it looks again.
	nextLook uint64
}

// followersBehind reports whether a fence might have to wait for a replica to catch up. Followers
// fall behind only through writes, so it is enough to say so with grant requests and reports. The
// sequencer notices a silent node itself.
func (l *leader) followersBehind() bool {
	if l.tick >= l.lag.nextLook {
		l.lag = followerLag{behind: l.group.FollowersBehind(), nextLook: l.tick + 1}
	}
	return l.lag.behind
}
