package sequencer

import "github.com/hawser-kv/hawser/proto/placementpb"

// Receive judges one message of a node, in the order in which they arrive. It
// keeps the message.
//
// A message without its own session of this term is not judged; the node is
// told with a message without a body that it must subscribe anew.
func (s *Sequencer) Receive(m *placementpb.ToSequencer) {
	if s.phase == idle || m.NodeId == 0 || m.ClusterId != s.clusterID && s.clusterID != 0 {
		return
	}
	if _, ok := m.Body.(*placementpb.ToSequencer_Subscribe); ok {
		s.subscribe(m)
		return
	}
	n := s.sessions.speaker(m.NodeId)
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
	if m.GetHeartbeatAck() != nil {
		n.answeredAt = s.leasing.table.Now()
		s.heard(n)
		return
	}
	if scope := m.GetCutScope(); scope != nil {
		s.scopeCuts(n, scope)
		return
	}
	if pace := m.GetCutPace(); pace != nil {
		s.paceCuts(n, pace.Relaxed)
		return
	}
	if deferral := m.GetDeferral(); deferral != nil {
		s.deferrals.receive(n, deferral)
		return
	}
	if report := m.GetFenceReport(); report != nil {
		s.fence.reported(report)
		s.maybeServe()
		return
	}
	s.judge(n, m)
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

// judgeServing applies the rule for the message.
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
		s.register(n, b.Register)
	case *placementpb.ToSequencer_TxnCommit:
		s.commit(n, m, b.TxnCommit)
	case *placementpb.ToSequencer_TxnAbort:
		s.abort(n, b.TxnAbort)
	case *placementpb.ToSequencer_Report:
		s.report(b.Report)
	case *placementpb.ToSequencer_Deactivate:
		s.deactivate(n, b.Deactivate)
	case *placementpb.ToSequencer_Split:
		s.askSplit(n, b.Split)
	case *placementpb.ToSequencer_Compact:
		s.compact(n, b.Compact)
	case *placementpb.ToSequencer_Auth:
		s.changeAuth(n, b.Auth)
	case *placementpb.ToSequencer_Upgrade:
		s.speech.upgradeResult(n, s.control.Upgrade.Ask(b.Upgrade))
	case *placementpb.ToSequencer_VersionReport:
		s.versionReported(n, b.VersionReport)
	case *placementpb.ToSequencer_Alarm:
		s.alarms.asked(n, b.Alarm, &s.proposals, &s.speech)
	case *placementpb.ToSequencer_Node:
		s.membership.asked(n, b.Node, &s.proposals, &s.speech)
	case *placementpb.ToSequencer_Member:
		s.askMembers(n, b.Member)
	case *placementpb.ToSequencer_ReplicaReport:
		s.replicasReported(b.ReplicaReport)
	case *placementpb.ToSequencer_MergeReport:
		s.mergeReported(n, b.MergeReport)
	case *placementpb.ToSequencer_Placement:
		s.askPlacement(n, b.Placement)
	case *placementpb.ToSequencer_StoreReport:
		s.control.Directory.StoreReported(n.id, b.StoreReport)
	case *placementpb.ToSequencer_Hold:
		s.holds.asked(b.Hold)
	case *placementpb.ToSequencer_Times:
		s.times.asked(n, b.Times)
	case *placementpb.ToSequencer_BackupReport:
		s.backup.reported(n, b.BackupReport, &s.proposals, s.speech.voters.self)
	case *placementpb.ToSequencer_Follow:
		s.following.asked(n, b.Follow)
	default:
		s.leasing.receive(n, m)
	}
}

// hold keeps a message until S serves or the bound is raised.
func (s *Sequencer) hold(n *node, m *placementpb.ToSequencer) {
	if len(s.held) >= s.cfg.MaxHeld {
		switch m.Body.(type) {
		case *placementpb.ToSequencer_Query, *placementpb.ToSequencer_TxnCommit, *placementpb.ToSequencer_Split, *placementpb.ToSequencer_Compact, *placementpb.ToSequencer_Auth, *placementpb.ToSequencer_Alarm,
			*placementpb.ToSequencer_Node, *placementpb.ToSequencer_LeaseGrant, *placementpb.ToSequencer_LeaseKeepAlive, *placementpb.ToSequencer_LeaseQuery,
			*placementpb.ToSequencer_Member, *placementpb.ToSequencer_Placement, *placementpb.ToSequencer_ReplicaReport, *placementpb.ToSequencer_LeaseList, *placementpb.ToSequencer_LeaseClose,
			*placementpb.ToSequencer_Follow, *placementpb.ToSequencer_Times:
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
	case *placementpb.ToSequencer_Query:
		s.speech.refuseQuery(n, b.Query, reason, nil, 0)
	case *placementpb.ToSequencer_TxnCommit:
		s.speech.refuseCommit(&s.directory, &s.sessions, n, b.TxnCommit, reason, 0)
	case *placementpb.ToSequencer_Deactivate:
		s.speech.deactivated(s.directory.get(b.Deactivate.RangeId), n, b.Deactivate, true)
	case *placementpb.ToSequencer_Split:
		s.speech.refuseSplit(&splitRequest{node: n, session: n.session, id: b.Split.Id}, reason, s.directory.barrier)
	case *placementpb.ToSequencer_Compact:
		s.speech.refuseCompact(n, b.Compact, reason, s.bound.revision(), 0, 0)
	case *placementpb.ToSequencer_Auth:
		s.speech.authResult(n, &placementpb.AuthResult{Id: b.Auth.Id, Refused: true, Reason: reason}, 0, 0)
	case *placementpb.ToSequencer_Upgrade:
		s.speech.upgradeResult(n, &placementpb.UpgradeResult{Id: b.Upgrade.Id, Refused: true, Reason: reason})
	case *placementpb.ToSequencer_Alarm:
		s.speech.alarmResult(n, &placementpb.AlarmResult{Id: b.Alarm.Id, Refused: true, Reason: reason}, 0, 0)
	case *placementpb.ToSequencer_Node:
		s.speech.nodeResult(n, &placementpb.NodeResult{Id: b.Node.Id, Refused: true, Reason: reason}, 0, 0)
	case *placementpb.ToSequencer_Member:
		s.speech.memberResult(n, &placementpb.MemberResult{Id: b.Member.Id, Refused: true, Reason: reason}, 0, 0)
	case *placementpb.ToSequencer_Placement:
		s.speech.placementResult(n, &placementpb.PlacementResult{Id: b.Placement.Id, Refused: true, Reason: reason}, 0, 0)
	case *placementpb.ToSequencer_ReplicaReport, *placementpb.ToSequencer_MergeReport: // the next poll brings another
	case *placementpb.ToSequencer_BackupReport, *placementpb.ToSequencer_Hold: // its node repeats it
	case *placementpb.ToSequencer_Times:
		s.times.answer(n, &placementpb.TimesResult{Id: b.Times.Id, Refused: true, Reason: reason}, 0)
	case *placementpb.ToSequencer_Follow:
		s.following.refuse(n, b.Follow.Id, reason)
	default:
		s.leasing.refuseUnjudged(n, m, reason)
	}
}

// subscribe begins a session (R6). The newest session of a node wins.
func (s *Sequencer) subscribe(m *placementpb.ToSequencer) {
	if s.membership.committed.IsOther(m.NodeId, m.GetSubscribe().GetIncarnation()) {
		// Its sessions may begin anew, too, and be below those that S knows.
		s.speech.refuseNode(m.NodeId, m.Session, placementpb.RefusalReason_REFUSAL_REASON_OTHER_INCARNATION)
		return
	}
	if s.membership.committedList().Removed(m.NodeId) {
		s.speech.refuseNode(m.NodeId, m.Session, placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE)
		return
	}
	support := supportOf(m.GetSubscribe())
	if support.Max < s.version.committed.Number() {
		s.speech.refuseNode(m.NodeId, m.Session, placementpb.RefusalReason_REFUSAL_REASON_CLUSTER_VERSION)
		return
	}
	n, newer := s.sessions.begin(m.NodeId, m.Session)
	incarnation := string(m.GetSubscribe().GetIncarnation())
	if !newer {
		// A node subscribes once with each number. It ignores this unless the number is its current one.
		if incarnation != "" && incarnation == n.incarnation && (m.Session < n.session || !n.ended) {
			s.speech.refuseNode(m.NodeId, m.Session, placementpb.RefusalReason_REFUSAL_REASON_SESSION_REUSED)
		}
		return
	}
	n.support, n.incarnation = support, incarnation
	n.revokes = m.GetSubscribe().GetRevokesLeases()
	s.control.Upgrade.RaiseIfPrepared()
	s.heard(n)
	s.sessions.setReplica(n, m.GetSubscribe().GetMetaReplica())
	s.closeRanges(n)
	if s.phase == serving {
		s.firstCut(n)
		return
	}
	s.changes.sent = 0 // when S serves
	if m.GetSubscribe().GetEpoch() >= s.epoch {
		s.fence.subscribed(n.id)
	}
	s.fence.poll(n, &s.directory, &s.speech)
	s.maybeServe()
}

// endSession makes the node subscribe anew: messages of the session are not
// judged any more.
func (s *Sequencer) endSession(n *node, session uint64) {
	s.sessions.end(n, session)
	s.closeRanges(n)
	s.speech.hello(n.id, session)
}

// closeRanges closes what was open for a session of the node that is over: what
// S says to it goes nowhere. The ranges stay active until they register again.
func (s *Sequencer) closeRanges(n *node) {
	s.directory.all(func(x *ledger) {
		if x.open && x.reg.node == n.id {
			x.open = false
			s.wakes.add(x)
		}
	})
	s.leasing.sessionOver(n)
}

// Hello returns the message that tells a node to subscribe, nil when S does not
// lead or there is no cluster yet. The driver sends it to every node it can
// reach once S leads, and once the cluster is bootstrapped.
func (s *Sequencer) Hello() *placementpb.FromSequencer {
	if s.phase == idle || s.clusterID == 0 {
		return nil
	}
	return &placementpb.FromSequencer{ClusterId: s.clusterID, Epoch: s.epoch}
}
