package sequencer

import (
	"fmt"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Applied says that the command of the entry at index of the meta log is
// applied to the meta state. All applied commands come here, in order; those of
// other terms are ignored. What waited for the entry may leave (R0 b).
func (s *Sequencer) Applied(index uint64, cmd *placementpb.MetaCommand) {
	if s.phase == idle || cmd.Epoch != s.epoch {
		return
	}
	p := s.proposals.applied(index, cmd)
	s.speech.applied++
	switch c := p.command.Command.(type) {
	case *placementpb.MetaCommand_Bootstrap:
		s.load(bootstrapped(s.epoch, c.Bootstrap))
		if s.phase == starting {
			s.start()
		}

	case *placementpb.MetaCommand_RaiseBound:
		s.bound.commit(c.RaiseBound.Bound)
		switch s.phase {
		case starting:
			s.maybeServe()
		case serving:
			s.release()
		}

	case *placementpb.MetaCommand_HandOver:
		s.bound.commit(c.HandOver.Last)
		s.phase = handedOver

	case *placementpb.MetaCommand_Activate:
		for _, x := range p.ledgers {
			s.speech.wakeAll(&s.sessions, x)
		}

	case *placementpb.MetaCommand_GrantLeases:
		s.leasing.granted(c.GrantLeases)

	case *placementpb.MetaCommand_Transaction:
		if len(c.Transaction.Revokes) > 0 {
			s.leasing.revoked(c.Transaction.Revokes, s.speech.applied)
		}
		for _, a := range p.answers {
			delete(s.owners, owner(a.Message.GetTxn().Owner))
		}

	case *placementpb.MetaCommand_Split:
		x, y := p.ledgers[0], p.ledgers[1]
		x.committed, y.committed = c.Split.Left, c.Split.Right
		s.changes.describe(x)
		s.changes.describe(y)
		m := s.speech.to(p.node)
		m.Session = p.session
		m.Body = &placementpb.FromSequencer_Split{Split: &placementpb.SplitResult{
			Id: p.request, Left: c.Split.Left, Right: c.Split.Right}}
		s.speech.emit(p.node, m)

	case *placementpb.MetaCommand_Merge:
		s.mergeApplied(p.ledgers[0], c.Merge)
	case *placementpb.MetaCommand_Reported:
		p.ledgers[0].forget(c.Reported.MetaIndex)
		for i, r := range c.Reported.More {
			p.ledgers[i+1].forget(r.MetaIndex)
		}

	case *placementpb.MetaCommand_Compact, *placementpb.MetaCommand_RaiseFloors:
		if s.bump.pending {
			s.bump.applied(p.command.GetCompact().Revision)
			break
		}
		s.changes.elsewhere()
		s.compactionApplied(p.command)
		// All nodes hear of it before the client does (etcd/S8).
		s.changes.now = true
		if p.node == nil { // The ingest that follows is answered.
			break
		}
		m := s.speech.to(p.node)
		m.Session = p.session
		m.Body = &placementpb.FromSequencer_Compact{Compact: &placementpb.CompactResult{
			Id: p.request, Revision: s.bound.revision()}}
		// Behind that cut, which the next flushCuts sends.
		s.speech.replyInOrder(p.node, m, s.speech.rounds.needed())

	case *placementpb.MetaCommand_Auth:
		s.changes.elsewhere()
		s.authentication.commit(c.Auth, s.changes.newest)
		s.floors.authCommitted(c.Auth, s.changes.newest)
		s.policy.commit(meta.PolicyAfterAuth(s.policy.committed, c.Auth), &s.changes)
		// All nodes hear of it before the client does (R9).
		s.changes.now = true
		m := s.speech.to(p.node)
		m.Session = p.session
		m.Body = &placementpb.FromSequencer_Auth{Auth: &placementpb.AuthResult{Id: p.request, Revision: s.bound.revision()}}
		if tenant, next := s.moves.committed.Apply(c.Auth); next != nil {
			m.Body = &placementpb.FromSequencer_Follow{Follow: s.moves.status(p.request, tenant)}
		}
		// Behind that cut, which the next flushCuts sends.
		s.speech.replyInOrder(p.node, m, s.speech.rounds.needed())
	case *placementpb.MetaCommand_ClusterVersion:
		s.endOutdatedSessions(c.ClusterVersion.Number())
		s.version.applied(c.ClusterVersion, &s.changes)
		s.maybeServe()

	case *placementpb.MetaCommand_Alarm:
		s.alarms.applied(&p, c.Alarm, &s.changes, &s.speech)

	case *placementpb.MetaCommand_Policy:
		s.policy.applied(c.Policy, s.authentication.committed, &s.changes)

	case *placementpb.MetaCommand_Follow:
		s.following.applied(&p)

	case *placementpb.MetaCommand_Holds:
		s.holds.applied(c.Holds)

	case *placementpb.MetaCommand_Backup:
		s.backup.applied(c.Backup, &s.changes)

	case *placementpb.MetaCommand_RegisterNode:
		s.membership.applied(&p, c.RegisterNode, &s.changes, &s.speech)
		s.control.ReconcileSoon()

	case *placementpb.MetaCommand_FastRanges:
		if s.fast.suspended {
			s.control.ReconcileSoon()
		}

	case *placementpb.MetaCommand_ChangeMembers:
		s.membersApplied(c.ChangeMembers)

	case *placementpb.MetaCommand_ChangeReplicas:
		s.replicasApplied(c.ChangeReplicas)
	}
	for _, a := range p.answers {
		s.speech.emit(s.sessions.get(a.NodeID), a.Message)
	}
	for _, x := range p.ledgers {
		s.maybeOpen(x)
	}
	opening := s.opening
	s.opening = nil
	for _, x := range opening {
		x.opening = false
		s.maybeOpen(x)
	}
}

// bootstrapped returns the first state of the cluster.
func bootstrapped(epoch uint64, b *placementpb.Bootstrap) *meta.State {
	st := meta.New()
	if _, err := st.Apply(0, epoch, &placementpb.MetaCommand{Epoch: epoch,
		Command: &placementpb.MetaCommand_Bootstrap{Bootstrap: b}}); err != nil {
		// It was applied a moment ago.
		panic(fmt.Sprintf("sequencer: %v", err))
	}
	return st
}
