package sequencer

import (
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Receive judges one message of a node, in the order in which they arrive. It
// keeps the message.
//
// A message without its own session of this term is not judged; the node is
// told with a message without a body that it must subscribe anew.
func (s *Sequencer) Receive(m *placementpb.ToSequencer) {
	if s.phase == idle || m.NodeId == 0 || m.ClusterId != s.speech.clusterID && s.speech.clusterID != 0 {
		return
	}
	if sub := m.GetSubscribe(); sub != nil {
		s.subscribe(m, sub)
		return
	}
	n := s.sessions.get(m.NodeId)
	if s.phase == handedOver && n != nil && n.past(m.Session) {
		return // it was told, and would subscribe once more for each message under way
	}
	if n == nil || m.Session > n.session || m.Session == n.session && n.ended {
		s.speech.hello(m.NodeId, m.Session)
		return
	}
	if m.Session < n.session {
		return
	}
	switch b := m.Body.(type) {
	case *placementpb.ToSequencer_HeartbeatAck:
		n.answeredAt = s.leasing.table.Now()
		s.membership.heard(n)
	case *placementpb.ToSequencer_CutScope:
		s.scopeCuts(n, b.CutScope)
	case *placementpb.ToSequencer_CutPace:
		n.pace.relaxed = b.CutPace.Relaxed
		s.changes.resume(n)
	case *placementpb.ToSequencer_Deferral:
		s.deferrals.receive(n, b.Deferral)
	case *placementpb.ToSequencer_VersionReport:
		n.versionReport = b.VersionReport
	case *placementpb.ToSequencer_FenceReport:
		s.fence.reported(b.FenceReport)
		s.maybeServe()
	default:
		s.judge(n, m)
	}
}

// judge judges a message, or keeps or refuses it because S does not serve.
func (s *Sequencer) judge(n *node, m *placementpb.ToSequencer) {
	n.probe = m.Probe
	defer func() { n.probe = 0 }()
	switch s.phase {
	case starting:
		s.hold(n, m)
	case handingOver, handedOver:
		switch m.Body.(type) {
		case *placementpb.ToSequencer_Register, *placementpb.ToSequencer_TxnAbort, *placementpb.ToSequencer_Report, *placementpb.ToSequencer_LeaseOpen,
			*placementpb.ToSequencer_StoreReport:
			// No refusal fits; should S stay, it judges them then.
			s.hold(n, m)
		default:
			s.refuse(n, m, placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING)
		}
	default:
		s.judgeServing(n, m)
	}
}

// judgeServing passes a message to the subject that has the rule for it.
func (s *Sequencer) judgeServing(n *node, m *placementpb.ToSequencer) {
	if reason := s.following.rejects(m); reason != 0 {
		s.refuse(n, m, reason)
		return
	}
	switch b := m.Body.(type) {
	case *placementpb.ToSequencer_Grant:
		s.grant(n, m, b.Grant)
	case *placementpb.ToSequencer_Query:
		s.query(n, b.Query)
	case *placementpb.ToSequencer_Register:
		s.registrations.register(n, b.Register)
	case *placementpb.ToSequencer_TxnCommit:
		s.commit(n, m, b.TxnCommit)
	case *placementpb.ToSequencer_TxnAbort:
		s.abort(n, b.TxnAbort)
	case *placementpb.ToSequencer_Report:
		s.registrations.report(b.Report)
	case *placementpb.ToSequencer_Deactivate:
		s.registrations.deactivate(n, b.Deactivate)
	case *placementpb.ToSequencer_Split:
		s.splits.asked(n, b.Split)
	case *placementpb.ToSequencer_Compact:
		s.compaction.asked(n, b.Compact)
	case *placementpb.ToSequencer_Auth:
		s.authentication.asked(n, b.Auth)
	case *placementpb.ToSequencer_Upgrade:
		s.upgrade.asked(n, b.Upgrade)
	case *placementpb.ToSequencer_Alarm:
		s.alarms.asked(n, b.Alarm)
	case *placementpb.ToSequencer_Node:
		s.membership.asked(n, b.Node)
	case *placementpb.ToSequencer_Member:
		s.askedForMembers(n, b.Member)
	case *placementpb.ToSequencer_ReplicaReport:
		s.intents.reported(b.ReplicaReport)
	case *placementpb.ToSequencer_MergeReport:
		s.merges.reported(n, b.MergeReport)
	case *placementpb.ToSequencer_Placement:
		s.askedForPlacement(n, b.Placement)
	case *placementpb.ToSequencer_StoreReport:
		s.control.Directory.StoreReported(n.id, b.StoreReport)
	case *placementpb.ToSequencer_Hold:
		s.holds.asked(b.Hold)
	case *placementpb.ToSequencer_Times:
		s.times.asked(n, b.Times)
	case *placementpb.ToSequencer_BackupReport:
		s.backup.reported(n, b.BackupReport)
	case *placementpb.ToSequencer_Follow:
		if b.Follow.Tenant != 0 {
			s.moves.asked(n, b.Follow)
		} else {
			s.following.asked(n, b.Follow)
		}
	case *placementpb.ToSequencer_LeaseGrant:
		s.leasing.grant(n, b.LeaseGrant)
	case *placementpb.ToSequencer_LeaseKeepAlive:
		s.leasing.keepAlive(n, b.LeaseKeepAlive)
	case *placementpb.ToSequencer_LeaseQuery:
		s.leasing.query(n, b.LeaseQuery)
	case *placementpb.ToSequencer_LeaseList:
		s.leasing.list(n, b.LeaseList)
	case *placementpb.ToSequencer_LeaseClose:
		s.leasing.close(n, b.LeaseClose)
	case *placementpb.ToSequencer_LeaseOpen:
		s.leasing.open(b.LeaseOpen)
	}
}

// hold keeps a message until S serves or the bound is raised.
func (s *Sequencer) hold(n *node, m *placementpb.ToSequencer) {
	if len(s.held) >= s.cfg.MaxHeld {
		switch m.Body.(type) {
		case *placementpb.ToSequencer_Query, *placementpb.ToSequencer_TxnCommit, *placementpb.ToSequencer_Split, *placementpb.ToSequencer_Compact, *placementpb.ToSequencer_Auth, *placementpb.ToSequencer_Alarm,
			*placementpb.ToSequencer_Node, *placementpb.ToSequencer_LeaseGrant, *placementpb.ToSequencer_LeaseKeepAlive, *placementpb.ToSequencer_LeaseQuery,
			*placementpb.ToSequencer_Member, *placementpb.ToSequencer_Placement, *placementpb.ToSequencer_ReplicaReport, *placementpb.ToSequencer_LeaseList, *placementpb.ToSequencer_LeaseClose,
			*placementpb.ToSequencer_Follow, *placementpb.ToSequencer_Times, *placementpb.ToSequencer_Upgrade:
			s.refuse(n, m, placementpb.RefusalReason_REFUSAL_REASON_NOT_SERVING)
		case *placementpb.ToSequencer_Hold: // its node repeats it
		default:
			// Answers about a range keep the order of its requests (R4), so one
			// cannot be refused while others wait.
			s.endSession(n, n.session)
		}
		return
	}
	s.held = append(s.held, m)
}

// release judges what was held, as if it arrived now. What still has to wait is
// held again, in its order.
func (s *Sequencer) release() {
	held := s.held
	s.held = nil
	for _, m := range held {
		if n := s.sessions.get(m.NodeId); n.in(m.Session) {
			s.judge(n, m)
		}
	}
}

// refuse answers a message that S does not judge. Registrations, aborts and
// reports cannot be refused so: leaders repeat them when they hear of the next S.
func (s *Sequencer) refuse(n *node, m *placementpb.ToSequencer, reason placementpb.RefusalReason) {
	switch b := m.Body.(type) {
	case *placementpb.ToSequencer_Grant:
		s.speech.refuseGrant(s.directory.get(b.Grant.RangeId), n, b.Grant, reason)
	case *placementpb.ToSequencer_TxnCommit:
		s.refuseCommit(n, b.TxnCommit, reason, 0)
	case *placementpb.ToSequencer_Deactivate:
		s.speech.deactivated(s.directory.get(b.Deactivate.RangeId), n, b.Deactivate, true)
	case *placementpb.ToSequencer_Split:
		s.speech.refuseSplit(askerOf(n, b.Split.Id), reason, s.directory.barrier)
	default:
		if body := refusal(m, reason, s.bound.revision()); body != nil {
			s.speech.tell(n, body)
		}
	}
}

// subscribe begins a session (R6). The newest session of a node wins.
func (s *Sequencer) subscribe(m *placementpb.ToSequencer, sub *placementpb.Subscribe) {
	if s.committed.Members().IsOther(m.NodeId, sub.Incarnation) {
		// Its sessions may begin anew, too, and be below those that S knows.
		s.speech.refuseSession(m, placementpb.RefusalReason_REFUSAL_REASON_OTHER_INCARNATION)
		return
	}
	if s.committed.Members().Removed(m.NodeId) {
		s.speech.refuseSession(m, placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE)
		return
	}
	if placementpb.Version(sub.MaxVersion) < s.committed.Version() {
		s.speech.refuseSession(m, placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION)
		return
	}
	n, newer := s.sessions.begin(m.NodeId, m.Session)
	incarnation := string(sub.Incarnation)
	if !newer {
		// A node subscribes once with each number. It ignores this unless the number is its current one.
		if incarnation != "" && incarnation == n.incarnation && (m.Session < n.session || !n.ended) {
			s.speech.refuseSession(m, placementpb.RefusalReason_REFUSAL_REASON_SESSION_REUSED)
		}
		return
	}
	n.maxVersion, n.versionReport, n.incarnation = placementpb.Version(sub.MaxVersion), nil, incarnation
	n.revokes, n.replica = sub.RevokesLeases, sub.MetaReplica
	s.membership.heard(n)
	s.sessionOver(n)
	if s.phase == serving {
		s.firstCut(n)
		return
	}
	s.changes.sent = 0 // when S serves
	if sub.Epoch >= s.epoch {
		s.fence.subscribed(n.id)
	}
	s.fence.poll(n, &s.directory, &s.speech)
	s.maybeServe()
}

// endSession makes the node subscribe anew: messages of the session are not
// judged any more.
func (s *Sequencer) endSession(n *node, session uint64) {
	s.sessions.end(n, session)
	s.sessionOver(n)
	s.speech.hello(n.id, session)
}

// endSessions ends the current sessions of the nodes that match.
func (s *Sequencer) endSessions(match func(*node) bool) {
	for _, n := range s.sessions.order {
		if n.session != 0 && !n.ended && match(n) {
			s.endSession(n, n.session)
		}
	}
}

// sessionOver gives up what a session of the node held: its ranges, and the leases that it was revoking.
func (s *Sequencer) sessionOver(n *node) {
	s.registrations.sessionOver(n)
	s.leasing.sessionOver(n)
}

// Hello returns the message that tells a node to subscribe, nil when S does not
// lead or there is no cluster yet. The driver sends it to every node it can
// reach once S leads, and once the cluster is bootstrapped.
func (s *Sequencer) Hello() *placementpb.FromSequencer {
	if s.phase == idle || s.speech.clusterID == 0 {
		return nil
	}
	return s.speech.toSession(0, nil)
}
