package control

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file judges members that answer by the progress that they make.

const (
	// A member counts as down once its disk has been stalled for stallTimeouts election timeouts. It is
	// unfit once a range's leader has not heard its learner for unheardTimeouts.
	stallTimeouts, unheardTimeouts = 2, 8
	// loneTimeouts is how long one sender must fail to connect to it, if no other tries.
	loneTimeouts = 15
	// An unfit member is avoided for a time that doubles with each relapse.
	firstAvoidance, maxAvoidance = 30 * planner.Second, 4 * planner.Minute
	// streakGap without a report ends a streak. It covers a change of the range's leader.
	streakGap = 15 * planner.Second
)

// streak is a condition that has been reported again and again.
type streak struct {
	active      bool
	since, last planner.Millis
}

func (s *streak) note(holds bool, now planner.Millis) {
	if !s.active || now-s.last > streakGap {
		s.since = now
	}
	s.active, s.last = holds, now
}

// length returns the time from its first report to its last, or 0 if it has ended.
func (s streak) length(now planner.Millis) planner.Millis {
	if !s.active || now-s.last > streakGap {
		return 0
	}
	return s.last - s.since
}

// fitness is the evidence against one member.
type fitness struct {
	// stall: its syncs do not return. behind: snapshots do not reach one of its voters.
	stall, behind streak
	// unconnected: senders of snapshots get no connection to it. firstSender began that streak, and
	// confirmed says that another has joined it.
	unconnected streak
	firstSender uint64
	confirmed   bool
	// reason and cause describe the last finding. The member is avoided before the time until.
	reason, cause    string
	avoidance, until planner.Millis
}

// judge corrects a member's liveness. One that is really down starts afresh, so that a restart
// after a repair needs no wait.
func (f *fitness) judge(m *planner.Member, now, stallLimit planner.Millis) {
	switch {
	case f.stall.length(now) >= stallLimit:
		*f = fitness{stall: f.stall, reason: placementpb.UnfitDiskStalled, cause: "its disk completes no sync"}
		m.Heard, m.Down, m.Unfit = false, true, true
	case m.Down:
		*f = fitness{stall: f.stall}
	default:
		m.Unfit = now < f.until || f.behind.length(now) > 0
	}
}

// timeouts returns the length of some election timeouts, each at least a second.
func (v *view) timeouts(n planner.Millis) planner.Millis {
	return n * max(planner.Second, planner.Millis(v.cfg.ElectionTicks)*planner.Millis(v.cfg.TickMillis))
}

// blame has the member avoided.
func (f *fitness) blame(now planner.Millis, reason, cause string) {
	if now >= f.until {
		f.avoidance = min(max(2*f.avoidance, firstAvoidance), maxAvoidance)
	}
	f.reason, f.cause, f.until = reason, cause, now+f.avoidance
}

// confirms takes a sender's failure to connect, and reports whether it is not the only one.
func (f *fitness) confirms(sender uint64, now planner.Millis) bool {
	if !f.unconnected.active || now-f.unconnected.last > streakGap {
		f.firstSender, f.confirmed = sender, false
	}
	f.unconnected.note(true, now)
	f.confirmed = f.confirmed || sender != f.firstSender
	return f.confirmed
}

// snapshotStuck takes a sender's word that snapshots do not reach a replica. One sender that cannot
// connect may be at fault itself, so its word takes longer and never costs the member a voter.
func (d *Directory) snapshotStuck(sender uint64, stuck *placementpb.StuckSnapshot) {
	v := d.view
	desc, name := v.meta.Desc, "the meta group"
	if stuck.RangeId != 0 {
		desc, name = d.Get(stuck.RangeId).Desc, fmt.Sprint("range ", stuck.RangeId)
	}
	r := desc.Replica(stuck.ReplicaId)
	if !v.member(r.GetNodeId()).Heard {
		return
	}
	st := v.stores[r.NodeId]
	f := &st.fitness
	certain := !stuck.NoConnection || f.confirms(sender, v.now)
	if certain || f.unconnected.length(v.now) >= v.timeouts(loneTimeouts) {
		f.blame(v.now, placementpb.UnfitSnapshotsFail, fmt.Sprintf("snapshots of %s from node %s fail with %q", name, v.label(sender), stuck.Cause))
	}
	if certain && !r.Learner {
		f.behind.note(true, v.now)
	}
	v.stores[r.NodeId] = st
}

// judgeLearners takes a leader's report. A learner that has just caught up clears its member, and
// one that stays silent counts against it.
func (d *Directory) judgeLearners(x *rangeEntry, progress []*rangepb.ReplicaProgress, caughtUp []uint64) {
	v := d.view
	_, outgoing := x.Desc.Move()
	for _, node := range caughtUp {
		if st, ok := v.stores[node]; ok && node != outgoing.GetNodeId() && !slices.Contains(x.caughtUp, node) {
			st.fitness.avoidance, st.fitness.until, st.fitness.unconnected = 0, 0, streak{}
			v.stores[node] = st
		}
	}
	var silent *rangepb.Replica
	for _, p := range progress {
		if r := x.Desc.Replica(p.ReplicaId); r.GetLearner() && p.Down && v.member(r.NodeId).Heard {
			silent = r
		}
	}
	if x.unheard.note(silent != nil, v.now); x.unheard.length(v.now) >= v.timeouts(unheardTimeouts) {
		st := v.stores[silent.NodeId]
		st.fitness.blame(v.now, placementpb.UnfitUnreachable, fmt.Sprintf("the leader of range %d gets no answer from it", x.id()))
		v.stores[silent.NodeId] = st
	}
}

// exceptUnfit qualifies the statement that no live node can take a replica.
func (v *view) exceptUnfit() string {
	if i := slices.IndexFunc(v.members, func(m planner.Member) bool { return m.Unfit && m.Heard }); i >= 0 {
		return fmt.Sprintf(", and node %s is unfit", v.label(v.members[i].NodeID))
	}
	return ""
}
