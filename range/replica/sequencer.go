package replica

import (
	"fmt"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// lookAtSession follows the node's session with the sequencer: a new one ends everything
// that the old one promised, and the leader registers at once (R3).
func (l *leader) lookAtSession() {
	if l.term == 0 {
		return
	}
	e, session, ok := l.env.Link.Session()
	if !ok {
		if l.reg.phase != regNone {
			l.dropRegistration()
		}
		l.election.maybeAbdicate(l.tick)
		return
	}
	l.election.reachedAt = l.tick
	if l.reg.e != e || l.reg.session != session {
		if e < l.reg.e {
			panic(fmt.Sprintf("replica: range %d: sequencer epoch falls from %d to %d", l.rangeID, l.reg.e, e))
		}
		l.dropRegistration()
		l.held = nil
		l.reg = registration{link: l.env.Link, e: e, session: session}
	}
	if l.reg.phase == regInactive && l.sleep.wanted {
		l.reg.phase = regNone
	}
	if l.reg.phase == regNone && !l.sleep.asleep && l.tick >= l.reg.notBefore && !l.group.Sleep.Recalling() {
		l.reg.phase = regAsked
		ask := &placementpb.Register{RangeId: l.rangeID, Epoch: l.logDescriptor().Epoch, Term: l.term, OnlyActive: !l.sleep.wanted}
		l.reg.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Register{Register: ask}})
	}
}

// dropRegistration gives up what rests on the registration: the queue, which is
// not granted and will not be (R3 a). What is granted goes on: it was taken
// while the registration was good. Latches stay until the sequencer speaks again.
func (l *leader) dropRegistration() {
	l.reg.phase = regNone
	l.sleep.deactivating = false
	for l.grants.queue.len() > 0 {
		if q := l.grants.pop(); q.stage == stageAsked {
			l.requests.refuse(q, ErrDropped)
		}
	}
	l.grants.unasked = 0
}

// distrust gives the registration up because the sequencer said what cannot be, and
// registers anew after a pause: that ends whatever was wrong between the two with a
// Resolve. It logs an error.
func (l *leader) distrust(why string, fields ...zap.Field) {
	l.log.Error("registering with the sequencer again: "+why, append(fields, zap.Stringer("state", l))...)
	l.dropRegistration()
	l.reg.notBefore = l.tick + uint64(l.limits.RetryTicks)
}

// retryOutdated drops a registration that does not fit the log, and registers again after a pause. That
// is no fault: registrations are not confirmed (R1), so either side may be deposed.
func (l *leader) retryOutdated(why string, fields ...zap.Field) {
	l.log.Warn(why, append(fields, zap.Stringer("state", l))...)
	l.dropRegistration()
	l.reg.notBefore = l.tick + uint64(l.limits.RetryTicks)
}

// handleSequencer takes a message of the sequencer about this range.
func (l *leader) handleSequencer(m *placementpb.FromSequencer) {
	if l.fault != nil {
		return
	}
	if _, ok := m.Body.(*placementpb.FromSequencer_Wake); ok {
		l.need()
		if l.reg.phase == regInactive {
			l.reg.phase = regNone // the range is active again, and a decided entry or a split may wait
		}
		return
	}
	if l.term == 0 && m.GetReplicaPoll() != nil {
		// The sequencer knows no later leader, and an idle group may have gone to sleep without one.
		l.need()
		return
	}
	// R3 a: what is of another registration is dropped, whenever it comes. The
	// link is asked too: a session that is over but not looked at yet is over.
	e, session, ok := l.env.Link.Session()
	if l.term == 0 || !ok || m.Epoch != e || m.Session != session || m.Epoch != l.reg.e || m.Session != l.reg.session {
		return
	}
	if !l.serving {
		l.held = append(l.held, m)
		return
	}
	switch b := m.Body.(type) {
	case *placementpb.FromSequencer_Registered:
		l.handleRegistered(b.Registered)
	case *placementpb.FromSequencer_Grant:
		l.handleGrant(b.Grant)
	case *placementpb.FromSequencer_Decided:
		if l.reg.phase == regOpen {
			l.handleDecided(b.Decided)
		}
	case *placementpb.FromSequencer_Unlatch:
		l.handleSequencerUnlatch(m.Epoch, b.Unlatch)
	case *placementpb.FromSequencer_Deactivated:
		l.handleDeactivated(b.Deactivated)
	case *placementpb.FromSequencer_ReplicaPoll:
		l.handleReplicaPoll(b.ReplicaPoll)
	default:
		l.log.Warn("unexpected message from the sequencer", zap.String("body", fmt.Sprintf("%T", m.Body)))
	}
}

// handleRegistered opens the registration that the sequencer has confirmed (R3 c).
func (l *leader) handleRegistered(m *placementpb.Registered) {
	if l.reg.phase != regAsked || m.Term != l.term {
		return
	}
	if m.Refused {
		if !l.reg.refusedAlready {
			l.reg.refusedAlready = true
			l.log.Warn("sequencer rejected the range leader's registration", zap.String("reason", m.Reason), zap.Stringer("state", l))
		}
		l.reg.phase = regNone
		l.reg.notBefore = l.tick + uint64(l.limits.RetryTicks)
		return
	}
	if m.Inactive {
		l.handleInactive(m)
		return
	}
	if m.R0 < l.proposals.revision {
		// The sequencer is deposed, or the meta group was rolled back. Its grants would
		// reuse revisions that this log already holds.
		l.retryOutdated("sequencer is behind the range leader: r0 is below the log", zap.Int64("r0", m.R0))
		return
	}
	l.requests.voidLatches(l.reg.e)
	l.reg.phase = regOpen // decided entries are taken from here on
	for _, d := range m.Decided {
		if l.proposals.has(d) {
			l.reportIfVisible(d)
			continue
		}
		if l.takeDecided(d); l.reg.phase != regOpen || l.fault != nil {
			return
		}
	}
	if l.proposals.desc.Epoch != m.Epoch {
		// One of the two is deposed: a later leader has reported a split or a merge that this log lacks,
		// or a later sequencer has decided one that it has.
		l.retryOutdated("the sequencer knows another span of the range; registering again", zap.Uint64("epoch", m.Epoch))
		return
	}
	if m.R0 < l.proposals.revision {
		l.distrust("r0 is below a decided entry", zap.Int64("r0", m.R0))
		return
	}
	p := l.proposals.stage(command{kind: commandResolve, revision: m.R0}, proposed{})
	l.reg.resolveIn = p.seq
	l.requests.unlatched = l.proposals.deposits.Owners()
	l.reg.firstSeq, l.reg.r0 = l.grants.nextSeq, m.R0
	l.reg.refusedAlready = false
	l.sleep.idleTicks, l.sleep.wanted = 0, false
	l.election.needed = false
	l.log.Debug("registered", zap.Int64("r0", m.R0), zap.Stringer("state", l))
}

// handleNudge wakes the range, or lets a leader that has nothing outstanding
// register again: the Resolve that follows lets go a reader who waits for a
// grant that is lost (R5).
func (l *leader) handleNudge() {
	l.need()
	if l.reg.phase == regOpen && l.grants.queue.len() == 0 && l.proposals.none() &&
		!l.sleep.deactivating && l.tick >= l.nextNudge {
		l.reg.phase = regNone
		l.nextNudge = l.tick + uint64(l.limits.RetryTicks)
		l.sleep.idleTicks = 0
	}
}
