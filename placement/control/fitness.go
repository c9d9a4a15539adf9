package control

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/internal/census"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file judges members that answer by the progress that they make.

// The further values of StoreStatus.UnfitReason. They appear in JSON and in metrics.
const (
	unfitSnapshotsFail = "snapshots-fail"
	unfitUnreachable   = "unreachable"
	unfitLagging       = "lagging"
)

const (
	// A member counts as down once its disk has been stalled for stallTimeouts election timeouts. It is
	// unfit once a learner of it has not been heard for unheardTimeouts. After half of that, another leader tries.
	stallTimeouts, unheardTimeouts = 2, 8
	// lagTimeouts is how long a learner may answer without getting closer to its leader's log.
	lagTimeouts = 30
	// loneTimeouts is how long one node must fail to reach it, if no other tries.
	loneTimeouts = 15
	// lateTimeouts after a snapshot has arrived, an earlier sender may still report it as stuck.
	lateTimeouts = 5
	// An unfit member is avoided for a time that doubles with each relapse.
	firstAvoidance, maxAvoidance = 30 * planner.Second, 4 * planner.Minute
	// retryAfterRestart is how long senders may take to try again, and to stop reporting a failure from before a restart.
	retryAfterRestart = 15 * planner.Second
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
	// stuck is the replica of the last report of a stuck snapshot. If one has arrived there since,
	// reports of it are outdated before the time settled.
	stuck   replicaRef
	settled planner.Millis
	// unconnected: senders of snapshots or leaders do not reach it. firstSender began that streak,
	// and confirmed says that another has joined it.
	unconnected streak
	firstSender uint64
	confirmed   bool
	// reason and cause describe the last finding. The member is avoided before the time until.
	reason, cause    string
	avoidance, until planner.Millis
}

type replicaRef struct{ rangeID, replicaID uint64 }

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

// blame makes the planner avoid the member, for twice as long with each new episode.
func (f *fitness) blame(now planner.Millis, reason, cause string) {
	if now >= f.until {
		f.avoidance = expbackoff.NextPause(f.avoidance, firstAvoidance, maxAvoidance)
	}
	f.reason, f.cause, f.until = reason, cause, now+f.avoidance
}

// forgive ends the member's avoidance.
func (f *fitness) forgive() { f.avoidance, f.until, f.unconnected = 0, 0, streak{} }

// observeStart notes a member's restart, even if it was back too soon to count as down. That ends its avoidance.
// Its voters still count as behind until their snapshots arrive.
func (v *view) observeStart(nodeID, session uint64) {
	st, start := v.stores[nodeID], census.StartOf(session)
	if st.start != 0 && st.start != start {
		st.fitness.forgive()
		// One that keeps restarting can be blamed for at least half of the time.
		if st.retriedBy == 0 || v.now >= st.retriedBy+retryAfterRestart {
			st.retriedBy = v.now + retryAfterRestart
		}
	}
	st.start = start
	v.stores[nodeID] = st
}

// confirms takes a node's failure to reach the member, and reports whether it is not the only one.
func (f *fitness) confirms(sender uint64, now planner.Millis) bool {
	if !f.unconnected.active || now-f.unconnected.last > streakGap {
		f.firstSender, f.confirmed = sender, false
	}
	f.unconnected.note(true, now)
	f.confirmed = f.confirmed || sender != f.firstSender
	return f.confirmed
}

// replica returns a replica of a range or of the meta group, or nil, and the name of that group.
func (d *Directory) replica(ref replicaRef) (*rangepb.Replica, string) {
	if ref.rangeID == 0 {
		return d.view.meta.Desc.Replica(ref.replicaID), "the meta group"
	}
	return d.Get(ref.rangeID).Desc.Replica(ref.replicaID), fmt.Sprint("range ", ref.rangeID)
}

// snapshotStuck takes a sender's word that snapshots do not reach a replica. One sender that cannot
// connect may be at fault itself, so its word takes longer and never costs the member a voter.
func (d *Directory) snapshotStuck(sender uint64, stuck *placementpb.StuckSnapshot) {
	v, ref := d.view, replicaRef{stuck.RangeId, stuck.ReplicaId}
	r, name := d.replica(ref)
	st := v.stores[r.GetNodeId()]
	f := &st.fitness
	if !v.member(r.GetNodeId()).Heard || f.stuck == ref && v.now < f.settled {
		return
	}
	if diskspace.IsSnapshotTooLarge(stuck.Cause) {
		d.snapshotRefused(ref.rangeID, r)
	}
	// The report may be from before a restart. If the move were given up, no snapshot would clear the member.
	if r.Learner && v.now < st.retriedBy {
		return
	}
	f.stuck, f.settled = ref, 0
	certain := !stuck.NoConnection || f.confirms(sender, v.now)
	if certain || f.unconnected.length(v.now) >= v.timeouts(loneTimeouts) {
		f.blame(v.now, unfitSnapshotsFail, fmt.Sprintf("snapshots of %s from node %s fail with %q", name, v.label(sender), stuck.Cause))
	}
	if certain && !r.Learner {
		f.behind.note(true, v.now)
	}
	v.stores[r.NodeId] = st
}

// snapshotDelivered clears a member once a snapshot has reached the replica that was stuck, even if
// that has been removed since. Others prove nothing: small ones may arrive while a large one never does.
func (d *Directory) snapshotDelivered(ref replicaRef) {
	v := d.view
	for _, m := range v.members {
		st := v.stores[m.NodeID]
		f := &st.fitness
		if f.stuck != ref || f.settled != 0 {
			continue
		}
		f.behind, f.settled = streak{}, v.now+v.timeouts(lateTimeouts)
		if f.reason == unfitSnapshotsFail {
			f.forgive()
		}
		v.stores[m.NodeID] = st
	}
}

// learnerWatch is what the reports of a range's leaders show of one learner on a live member.
type learnerWatch struct {
	replicaID uint64
	// start is that of the member's store. A restart begins a new watch.
	start uint64
	// unheard: leaders do not hear it. handedOver: one of them was asked to let another try.
	unheard    streak
	handedOver bool
	// setback is how many entries it lacked after the last burst of writes, and closest the fewest since
	// then, or 0. lagging is how long it has answered without getting closer, apart from the time of
	// snapshots, which their sender judges.
	setback, closest  uint64
	lagging, reported planner.Millis
}

// lags takes a report, and returns the time without progress. A burst lasts until the learner gains
// again. The next one must double the distance, so a learner that gains and loses in turn is still found.
func (w *learnerWatch) lags(p *rangepb.ReplicaProgress, now planner.Millis) planner.Millis {
	switch {
	case p.CaughtUp:
		w.closest, w.lagging = 0, 0
	case !p.Heard || p.Behind == 0:
	case w.closest == 0:
		w.setback, w.closest = p.Behind, p.Behind
	case p.Behind < w.closest:
		w.closest, w.lagging = p.Behind, 0
	case p.Behind > 2*w.setback || w.closest == w.setback && p.Behind > w.setback:
		w.setback, w.closest = p.Behind, p.Behind
		fallthrough
	default:
		w.lagging += min(now-w.reported, planner.Second) // A range that waits for its turn is not polled.
	}
	w.reported = now
	return w.lagging
}

// judgeLearners takes a leader's report. A learner that has just caught up clears its member, and
// one that stays silent or behind counts against it.
func (d *Directory) judgeLearners(x *rangeEntry, progress []*rangepb.ReplicaProgress, caughtUp []uint64) {
	v := d.view
	_, outgoing := x.Desc.Move()
	for _, node := range caughtUp {
		if st, ok := v.stores[node]; ok && node != outgoing.GetNodeId() && !slices.Contains(x.caughtUp, node) {
			st.fitness.forgive()
			v.stores[node] = st
		}
	}
	var leader uint64
	if i := slices.IndexFunc(progress, (*rangepb.ReplicaProgress).GetLeader); i >= 0 {
		leader = x.Desc.Replica(progress[i].ReplicaId).GetNodeId()
	}
	before := x.learners
	x.learners = nil
	for _, p := range progress {
		r := x.Desc.Replica(p.ReplicaId)
		if !r.GetLearner() || !v.member(r.NodeId).Heard {
			continue
		}
		st := v.stores[r.NodeId]
		w := learnerWatch{replicaID: p.ReplicaId, start: st.start}
		if i := slices.IndexFunc(before, func(b learnerWatch) bool { return b.replicaID == w.replicaID && b.start == w.start }); i >= 0 {
			w = before[i]
		}
		if w.lags(p, v.now) >= v.timeouts(lagTimeouts) && p.Heard && p.Behind > 0 {
			st.fitness.blame(v.now, unfitLagging, fmt.Sprintf("its new replica of range %d answers, but does not catch up with the log on node %s", x.id(), v.label(leader)))
		}
		if p.Heard || p.Down { // A new leader knows neither at first.
			w.unheard.note(p.Down, v.now)
		}
		// The leader may be at fault itself, as in snapshotStuck.
		if f, silence := &st.fitness, w.unheard.length(v.now); p.Down && silence >= v.timeouts(unheardTimeouts/2) {
			certain := f.confirms(leader, v.now)
			if !certain && !w.handedOver {
				x.handOver, w.handedOver = true, true
			}
			if certain && silence >= v.timeouts(unheardTimeouts) || f.unconnected.length(v.now) >= v.timeouts(loneTimeouts) {
				f.blame(v.now, unfitUnreachable, fmt.Sprintf("the leader of range %d, node %s, gets no answer from it", x.id(), v.label(leader)))
			}
		}
		x.learners, v.stores[r.NodeId] = append(x.learners, w), st
	}
}

// exceptUnfit qualifies the statement that no live node can take a replica.
func (v *view) exceptUnfit() string {
	if i := slices.IndexFunc(v.members, func(m planner.Member) bool { return m.Unfit && m.Heard }); i >= 0 {
		return fmt.Sprintf(", and node %s is unfit", v.label(v.members[i].NodeID))
	}
	return ""
}
