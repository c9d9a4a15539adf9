package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// maxSilentTicks is for how long a fast range may have a silent voter. The leader notices it after one
// election timeout.
const maxSilentTicks = 3 * electionTicks

// auditor checks the messages between servers and sequencers against the revision protocol. Most
// violations reach a client only if a particular fault follows within milliseconds, so the history
// alone seldom shows them.
type auditor struct {
	w *world
	// moment orders what the auditor sees.
	moment int64
	// stated is the highest R that any sequencer has sent.
	stated int64
	// serving is the highest epoch with a cut, and heardEpochs the highest that each server has heard.
	serving     uint64
	heardEpochs map[uint64]uint64
	// questions are the grant requests, queries and questions about leases without an answer.
	questions map[questionID]question
	// registrations has the first answer to each registration.
	registrations map[registrationID]registration
	// reported is the highest revision that a node has reported for a merge, by node and range.
	reported map[[2]uint64]int64
	// decided has the revision of each decided write, by range and meta index.
	decided map[[2]uint64]int64
	// paired has the leases whose first grant is checked.
	paired map[int64]bool
	// lostLatches has the commits that must be rejected, each with a range that is the reason.
	lostLatches map[ownerID]uint64
	deposits    depositAudit
	quiet       quietAudit
	durability  durabilityAudit
	steps       stepAudit
	// probed has the moment at which each server sent each probe.
	probed map[probeID]int64
}

// questionID has the range, term and sequence number of a grant request, or only the id of a query.
type questionID struct{ node, session, rangeID, term, number uint64 }

type question struct {
	*placementpb.ToSequencer
	moment int64
	// silentVoter is a voter of the range that its leader had long not heard, or nil.
	silentVoter *simNode
	// marked: the range had a committed mark, which may be gone when the grant leaves the outbox.
	marked bool
}

type registrationID struct{ rangeID, term, session uint64 }

type registration struct {
	leader *peers
	r0     int64
}

// auditTrail is what the auditor knows of one life of a node.
type auditTrail struct {
	// ticks counts the node's ticks, and heardAt has that count at the last frame of each other node.
	ticks   int
	heardAt map[int]int
	// heartbeat is the moment of its last heartbeat in the meta group, and answered that of the last one
	// after which a frame has arrived.
	heartbeat, answered int64
	// published has the newest epoch of each range in its sequencer's cuts.
	published map[uint64]publication
	// opened has the newest registration that its sequencer has answered for each range.
	opened map[uint64]registrationID
	// nudged has when it last told another member's replica of each range to look after itself.
	nudged map[uint64]time.Duration
	// smallEpoch is the last epoch in which its sequencer had fewer than three voters.
	smallEpoch uint64
	// claims must hold in the committed meta state. They wait for the end of the round that applies it.
	claims []func(*meta.State) error
	cuts   cutAudit
	scope  scopeAudit
	quorum quorumAudit
}

type publication struct {
	epoch  uint64
	moment int64
}

func newAuditTrail() auditTrail {
	return auditTrail{heardAt: map[int]int{}, published: map[uint64]publication{}, opened: map[uint64]registrationID{}, nudged: map[uint64]time.Duration{}}
}

// newAuditor returns nil for a world with a planted bug, which the other checkers must find.
func newAuditor(w *world) *auditor {
	if w.opt.Plant != NoPlant {
		return nil
	}
	return &auditor{
		w: w, questions: map[questionID]question{}, registrations: map[registrationID]registration{},
		reported: map[[2]uint64]int64{}, decided: map[[2]uint64]int64{},
		paired: map[int64]bool{}, lostLatches: map[ownerID]uint64{}, heardEpochs: map[uint64]uint64{},
		deposits: depositAudit{map[depositID]bool{}}, probed: map[probeID]int64{}, durability: newDurabilityAudit(), steps: newStepAudit(w),
	}
}

// committing takes a batch that a node is about to commit. a may be nil.
func (a *auditor) committing(n *simNode, b *pebble.Batch) error {
	if a == nil {
		return nil
	}
	return eachSet(b, func(key, value []byte) {
		a.w.failedIf(a.deposits.writing(n, key))
		a.w.failedIf(a.durability.writing(n, key, value))
		a.w.failedIf(a.steps.writing(n, key, value))
	})
}

// arrives takes a message that the sequencer of a node is about to get from a server. a may be nil.
func (a *auditor) arrives(s, from *peers, m *placementpb.ToSequencer) {
	if a != nil {
		a.commitArrives(s, m.GetTxnCommit())
		a.steps.arrives(s.n, from.n.id(), m)
	}
}

// said takes a message that a server sends to the sequencer.
func (a *auditor) said(p *peers, m *placementpb.ToSequencer) {
	if a == nil {
		return
	}
	id, q := questionID{node: p.n.id(), session: m.Session}, question{ToSequencer: m, moment: a.now()}
	if m.Probe != 0 {
		a.probed[probeID{p.n.id(), m.Session, m.Probe}] = q.moment
	}
	switch body := m.Body.(type) {
	case *placementpb.ToSequencer_Grant:
		id.rangeID, id.term, id.number = body.Grant.RangeId, body.Grant.Term, body.Grant.Seq
		q.silentVoter = silentVoter(p, id.rangeID)
		q.marked = slices.ContainsFunc(p.n.core.Placement.FastRanges(), func(d *rangepb.RangeDescriptor) bool { return d.RangeId == id.rangeID })
		a.questions[id] = q
	case *placementpb.ToSequencer_Query, *placementpb.ToSequencer_LeaseKeepAlive, *placementpb.ToSequencer_LeaseQuery, *placementpb.ToSequencer_LeaseList:
		id.number = max(m.GetQuery().GetId(), m.GetLeaseKeepAlive().GetId(), m.GetLeaseQuery().GetId(), m.GetLeaseList().GetId())
		a.questions[id] = q
	case *placementpb.ToSequencer_Report:
		a.checkResolved(p.n, body.Report.RangeId, a.decided[[2]uint64{body.Report.RangeId, body.Report.MetaIndex}])
	case *placementpb.ToSequencer_Deactivate:
		a.checkResolved(p.n, body.Deactivate.RangeId, body.Deactivate.Resolved)
	case *placementpb.ToSequencer_MergeReport:
		at := [2]uint64{p.n.id(), body.MergeReport.RangeId}
		a.reported[at] = max(a.reported[at], body.MergeReport.Resolved)
		a.checkResolved(p.n, body.MergeReport.RangeId, body.MergeReport.Resolved)
	case *placementpb.ToSequencer_TxnCommit:
		a.checkLatches(body.TxnCommit)
		a.deposits.commit(a.w, body.TxnCommit)
	}
}

// checkResolved checks a member's word to the sequencer that its replica has applied a revision.
func (a *auditor) checkResolved(n *simNode, rangeID uint64, revision int64) {
	if resolved, ok := n.core.Ranges.Readers.Resolved(rangeID); ok && resolved < revision {
		a.w.failed(fmt.Errorf("node %d reports revision %d of range %d, and has resolved only %d", n.index, revision, rangeID, resolved))
	}
}

func silentVoter(p *peers, rangeID uint64) *simNode {
	for _, n := range p.n.w.nodes {
		if n != p.n && p.audit.ticks-p.audit.heardAt[n.index] > maxSilentTicks {
			if d := p.n.core.Ranges.Readers.Descriptor(rangeID); d != nil && d.HasVoterOn(n.id()) {
				return n
			}
		}
	}
	return nil
}

// heard takes a message that a server gets from a sequencer.
func (a *auditor) heard(p *peers, m *placementpb.FromSequencer) {
	if a == nil {
		return
	}
	p.audit.quorum.heard(&a.w.sightings, m)
	a.heardEpochs[p.n.id()] = max(a.heardEpochs[p.n.id()], m.Epoch)
	r := m.GetRegistered()
	if r == nil || r.Refused || r.Inactive {
		return
	}
	if id := (registrationID{r.RangeId, r.Term, m.Session}); a.registrations[id].leader == nil {
		a.registrations[id] = registration{p, r.R0}
	}
}

func (a *auditor) checkLatches(commit *placementpb.TxnCommit) {
	for _, p := range commit.Participants {
		r := a.registrations[registrationID{p.RangeId, p.Term, p.Session}]
		if r.leader == nil || !r.leader.alive() {
			continue
		}
		if resolved, ok := r.leader.n.core.Ranges.Readers.Resolved(p.RangeId); ok && resolved < r.r0 {
			a.w.failed(fmt.Errorf("range %d gave a latch at revision %d, before it resolved the %d of its registration (R3)", p.RangeId, resolved, r.r0))
		}
	}
}

// sent takes a message that the sequencer of a node sends to a server.
func (a *auditor) sent(s *peers, to uint64, m *placementpb.FromSequencer) {
	if a == nil || !s.alive() {
		return
	}
	a.checkConfirmation(s, to, m)
	a.steps.sent(m)
	a.w.failedIf(s.audit.cuts.sent(to, m))
	if cut := m.GetCut(); cut.GetFirst() && cut.ClusterVersion.Number() < placementpb.MinVersion {
		a.w.failed(fmt.Errorf("the sequencer serves at cluster version %d", cut.ClusterVersion.Number()))
	}
	switch body := m.Body.(type) {
	case *placementpb.FromSequencer_Cut:
		a.stated = max(a.stated, body.Cut.Revision)
		if m.Epoch > a.serving {
			a.serving = m.Epoch
			a.checkFence(s, m.Epoch)
		}
		for _, f := range body.Cut.Floors {
			s.audit.claim(func(state *meta.State) error {
				stored := state.Auth().Tenants().ByID(f.Tenant) == nil || state.Floors()[f.Tenant] >= f.Revision
				if len(f.Prefix) > 0 { // It is a removed tenant's, whose id a follower may have copied again.
					stored = state.FormerFloors.ByKey().At(f.Prefix) >= f.Revision
				}
				if !stored {
					return fmt.Errorf("a cut has the floor %v, which is not stored (R15)", f)
				}
				return nil
			})
		}
		for _, d := range body.Cut.Descriptors {
			if d.Epoch > s.audit.published[d.RangeId].epoch {
				s.audit.published[d.RangeId] = publication{d.Epoch, a.now()}
			}
		}
	case *placementpb.FromSequencer_Query:
		if q, ok := a.answer(questionID{node: to, session: m.Session, number: body.Query.Id}); ok && !body.Query.Refused {
			a.stated = max(a.stated, body.Query.Revision)
			a.checkQuery(s, q, m)
		}
	case *placementpb.FromSequencer_Lease, *placementpb.FromSequencer_Leases:
		q, ok := a.answer(questionID{node: to, session: m.Session, number: max(m.GetLease().GetId(), m.GetLeases().GetId())})
		tells := !m.GetLease().GetRefused() && !m.GetLeases().GetRefused() || m.GetLease().GetReason() == placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND
		if ok && tells && !confirmed(s, q, m) {
			claimUnconfirmed(s, m.Epoch, func(*meta.State) error {
				return errors.New("a question about leases is answered without confirmation (R1)")
			})
		}
	case *placementpb.FromSequencer_Grant:
		g := body.Grant
		if q, ok := a.answer(questionID{to, m.Session, g.RangeId, g.Term, g.Seq}); ok && g.First > 0 {
			a.checkGrant(s, q, m)
		}
	case *placementpb.FromSequencer_Registered:
		a.checkRegistered(s, body.Registered, m.Session)
	case *placementpb.FromSequencer_Txn:
		a.checkResult(body.Txn)
	case *placementpb.FromSequencer_Decided:
		a.checkDecided(body.Decided)
		a.deposits.decision(a.w, body.Decided)
	}
}

func (a *auditor) answer(id questionID) (question, bool) {
	q, ok := a.questions[id]
	delete(a.questions, id)
	return q, ok
}

// confirmed reports whether an answer may have had a round, or leaves the confirmation to its receiver.
func confirmed(s *peers, q question, m *placementpb.FromSequencer) bool {
	return m.CheckTerm || m.Probe != 0 || s.audit.answered > q.moment
}

// claim has check called with the committed meta state.
func (t *auditTrail) claim(check func(*meta.State) error) { t.claims = append(t.claims, check) }

// claimUnconfirmed is claim for an answer without confirmation. It skips an epoch with fewer than three
// voters, in which the answer may have been a sole voter's.
func claimUnconfirmed(s *peers, epoch uint64, check func(*meta.State) error) {
	if s.audit.smallEpoch == epoch {
		return
	}
	s.audit.claim(func(state *meta.State) error {
		voters, _, err := s.n.configuration(durable.MetaGroupID)
		if err != nil || len(voters) < 3 {
			s.audit.smallEpoch = epoch
			return err
		}
		return check(state)
	})
}

func (a *auditor) checkQuery(s *peers, q question, m *placementpb.FromSequencer) {
	for _, r := range q.GetQuery().Ranges {
		if now := s.audit.published[r.RangeId]; now.epoch > r.Epoch && now.moment <= q.moment {
			a.w.failed(fmt.Errorf("a query of range %d at epoch %d is answered after epoch %d was published (R5)", r.RangeId, r.Epoch, now.epoch))
		}
	}
	if !confirmed(s, q, m) {
		claimUnconfirmed(s, m.Epoch, func(*meta.State) error { return errors.New("a query is answered without confirmation (R1)") })
	}
}

func (a *auditor) checkGrant(s *peers, q question, m *placementpb.FromSequencer) {
	g := m.GetGrant()
	if stats := s.n.core.Placement.Stats(); stats.Revision > stats.Bound {
		a.w.failed(fmt.Errorf("a sequencer is at revision %d, above its committed bound %d (R2)", stats.Revision, stats.Bound))
	}
	for _, id := range q.GetGrant().Leases {
		if len(g.Refusals) == 0 && !a.paired[id] {
			a.paired[id] = true
			s.audit.claim(func(state *meta.State) error {
				if l := state.Lease(id); l != nil && len(l.Pairs) == 0 {
					return fmt.Errorf("a put of lease %d has a grant before its pair is committed (R8)", id)
				}
				return nil
			})
		}
	}
	if !confirmed(s, q, m) && (!q.marked || q.silentVoter != nil) {
		claimUnconfirmed(s, m.Epoch, func(state *meta.State) error { return checkFast(state, g, q.silentVoter) })
	}
}

// checkFast checks a grant without confirmation.
func checkFast(state *meta.State, g *placementpb.Grant, silentVoter *simNode) error {
	if silentVoter != nil {
		return fmt.Errorf("range %d has an unconfirmed grant, although its voter on node %d is silent (R13)", g.RangeId, silentVoter.index)
	}
	if !slices.ContainsFunc(state.FastRanges().GetRanges(), func(m *placementpb.RangeTerm) bool { return m.RangeId == g.RangeId && m.Term == g.Term }) {
		return fmt.Errorf("range %d has an unconfirmed grant without a committed mark (R13)", g.RangeId)
	}
	return nil
}

// checkRegistered notes the registration that opens a range, which must rest on committed entries.
func (a *auditor) checkRegistered(s *peers, r *placementpb.Registered, session uint64) {
	if r.Refused || r.Inactive {
		return
	}
	s.audit.opened[r.RangeId] = registrationID{r.RangeId, r.Term, session}
	s.audit.claim(func(state *meta.State) error {
		if x := state.Range(r.RangeId); x != nil && !x.Active {
			return fmt.Errorf("range %d is opened before its activation is committed (R10)", r.RangeId)
		}
		return nil
	})
	for _, d := range r.Decided {
		a.checkDecided(d)
		a.w.sightings.count(depositAtRegistration, a.deposits.decision(a.w, d))
	}
}

func (a *auditor) checkDecided(d *placementpb.Decided) {
	if d.MetaIndex == 0 {
		a.w.failed(fmt.Errorf("range %d gets the entry of revision %d before it is committed (I6)", d.RangeId, d.Revision))
	}
	if d.NewDescriptor() == nil {
		a.decided[[2]uint64{d.RangeId, d.MetaIndex}] = d.Revision
	}
	merge := d.GetMerge()
	for _, r := range merge.GetRight().GetReplicas() {
		if reported := a.reported[[2]uint64{r.NodeId, merge.Right.RangeId}]; reported < merge.RightMark {
			a.w.failed(fmt.Errorf("range %d is merged at revision %d, but a replica has reported only %d (R11)", merge.Right.RangeId, merge.RightMark, reported))
		}
	}
}

// verify checks the claims of a node's sequencer. The node must not be in a round.
func (a *auditor) verify(n *simNode) {
	if a == nil || n.peers == nil || len(n.peers.audit.claims) == 0 || n.crashed {
		return
	}
	claims := n.peers.audit.claims
	n.peers.audit.claims = nil
	state, err := meta.Load(n.core.DB)
	for i := 0; i < len(claims) && err == nil; i++ {
		err = claims[i](state)
	}
	a.w.failedIf(err)
}

// received notes a frame of Raft messages.
func (a *auditor) received(p *peers, from int) {
	p.audit.heardAt[from], p.audit.answered = p.audit.ticks, p.audit.heartbeat
}

// raftSent takes a Raft message that leaves a node. a may be nil.
func (a *auditor) raftSent(p *peers, m groupMessage) {
	if a != nil {
		a.w.failedIf(a.durability.raftSent(p.n, m))
	}
	if m.group == durable.MetaGroupID && m.GetType() == raftpb.MsgHeartbeat {
		p.audit.heartbeat = a.now()
	}
	if m.group == durable.MetaGroupID && m.GetType() == raftpb.MsgVoteResp && !m.GetReject() {
		p.audit.quorum.voted = max(p.audit.quorum.voted, m.GetTerm())
	}
}

// now returns a number that grows with each call.
func (a *auditor) now() int64 {
	if a == nil {
		return 0
	}
	a.moment++
	return a.moment
}

// floor returns the lowest revision at which a request that begins now may be answered.
func (a *auditor) floor() int64 {
	if a == nil {
		return 0
	}
	return a.stated
}

// checkFloor checks the answer to a request against what sequencers had stated when it began (I3, I4).
func checkFloor(op *history.Op, changes bool, floor int64) error {
	if revision := revisionOf(op); changes && revision <= floor || op.Range != nil && !op.Range.Serializable && revision < floor {
		return fmt.Errorf("a request has revision %d, although a sequencer had stated %d before it began (I4): %v", revision, floor, op)
	}
	return nil
}
