package simulation

import (
	"fmt"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// quorumAudit checks that a server accepts an answer only once it has collected the quorum for it (R1).
// The auditor sees only what is delivered, so it sends queries of its own, whose acceptance it sees too.
// A wrong acceptance would otherwise show only if the sequencer had been deposed just then.
type quorumAudit struct {
	// witnessed is the highest probe that each voter has answered, and confirmed the highest that a round has.
	witnessed map[epochVoter]uint64
	confirmed uint64
	// answers has the messages that need witnesses, by their answers, while a query of the audit is open.
	answers map[*placementpb.QueryAnswer]*placementpb.FromSequencer
	// heavySession is the last session in which an answer has named no voters.
	heavySession uint64
	// voted is the highest term of the meta group in which the server has sent a vote.
	voted uint64
}

type epochVoter struct{ epoch, node uint64 }

type probeID struct{ server, session, number uint64 }

// checkConfirmation checks the sender's part in a quorum: as a witness, or as the sequencer (R1).
func (a *auditor) checkConfirmation(s *peers, to uint64, m *placementpb.FromSequencer) {
	if w := m.GetWitness(); w != nil && w.Epoch < s.audit.quorum.voted {
		a.w.failed(fmt.Errorf("node %d is a witness of epoch %d after its vote in term %d (R1)", s.n.index, w.Epoch, s.audit.quorum.voted))
	}
	if c := m.GetConfirmed(); c != nil && s.audit.answered < a.probed[probeID{to, m.Session, c.Probe}] {
		claimUnconfirmed(s, m.Epoch, func(*meta.State) error {
			return fmt.Errorf("probe %d is confirmed without a round that began after it (R1)", c.Probe)
		})
	}
	if !m.CheckTerm && m.Probe == 0 {
		return
	}
	votes := 1 + max(1, int(m.Quorum.GetNeeded()))
	// The answer may be one change of voters old.
	if voters := max(1+len(m.Quorum.GetNodes()), len(s.n.core.Meta.Voters())-1); 2*votes <= voters {
		a.w.failed(fmt.Errorf("an answer needs only %d of %d votes (R1)", votes, voters))
	}
}

// heard takes a message before the server does.
func (a *quorumAudit) heard(s *sightings, m *placementpb.FromSequencer) {
	if w := m.GetWitness(); w != nil {
		if a.witnessed == nil {
			a.witnessed = map[epochVoter]uint64{}
		}
		voter := epochVoter{w.Epoch, w.NodeId}
		a.witnessed[voter] = max(a.witnessed[voter], w.Probe)
	}
	a.confirmed = max(a.confirmed, m.GetConfirmed().GetProbe())
	if m.Quorum != nil && len(m.Quorum.Nodes) == 0 {
		a.heavySession = m.Session
	}
	if m.GetQuery() != nil && m.Probe != 0 && a.answers != nil {
		a.answers[m.GetQuery()] = m
		s.count(witnessesAfterHeavyLoad, m.Session == a.heavySession)
	}
}

// ask sends a query of the audit, unless one is open.
func (a *quorumAudit) ask(n *simNode) {
	if a.answers != nil {
		return
	}
	a.answers = map[*placementpb.QueryAnswer]*placementpb.FromSequencer{}
	voted := a.voted
	n.front().Client.Query(placementpb.Unchecked, nil, func(answer *placementpb.QueryAnswer, _ error) {
		if m := a.answers[answer]; m != nil && !a.hasQuorum(n.id(), voted, m) {
			n.w.failed(fmt.Errorf("server %d accepts the answer to probe %d without the witnesses %v (R1)", n.index, m.Probe, m.Quorum))
		}
		a.answers = nil
	})
}

// hasQuorum reports whether a server has heard enough to accept an answer. voted is the term of its
// last vote before the query.
func (a *quorumAudit) hasQuorum(server, voted uint64, m *placementpb.FromSequencer) bool {
	var witnesses uint32
	for _, id := range m.Quorum.GetNodes() {
		if id == server && voted <= m.Epoch || a.witnessed[epochVoter{m.Epoch, id}] >= m.Probe {
			witnesses++
		}
	}
	return a.confirmed >= m.Probe || witnesses >= m.Quorum.GetNeeded()
}

// quorumAuditOdds: a query of the audit follows one of so many requests.
const quorumAuditOdds = 6

// requested may audit the server of a client's request. a may be nil.
func (a *auditor) requested(n *simNode) {
	if a != nil && a.w.opt.Answers > 0 && a.w.playing && n.peers != nil && a.w.rng.IntN(quorumAuditOdds) == 0 {
		n.peers.audit.quorum.ask(n)
	}
}
