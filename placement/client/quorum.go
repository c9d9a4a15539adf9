package client

import (
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// quorum confirms the sequencer's answers on the requester's node (R1). With a request, the node
// sends a numbered probe to the other voters. It accepts the answer once enough of them have
// witnessed that probe or a later one. All of it belongs to one session.
type quorum struct {
	// voters is whom to probe, as the sequencer last said; nil or empty if it confirms by itself.
	voters *placementpb.Quorum
	panel  panel
	// witnessed is the highest probe that each voter has answered.
	witnessed map[uint64]uint64
	// confirmed is the highest probe that a round of the sequencer covers.
	confirmed uint64
	// held is an unconfirmed answer and, to keep the order, all messages behind it.
	held []*placementpb.FromSequencer
	// gaps has the ranges of which a grant has failed the term check.
	gaps map[uint64]bool
}

func (q *quorum) witness(nodeID, probe uint64) {
	if q.witnessed == nil {
		q.witnessed = map[uint64]uint64{}
	}
	q.witnessed[nodeID] = max(q.witnessed[nodeID], probe)
}

func (q *quorum) confirms(m *placementpb.FromSequencer) bool {
	if m.Probe <= q.confirmed {
		return true
	}
	var witnesses uint32
	for _, id := range m.Quorum.GetNodes() {
		if q.witnessed[id] >= m.Probe {
			witnesses++
		}
	}
	return witnesses > 0 && witnesses >= m.Quorum.Needed
}

// take takes a message of the current session, and reports whether it may be handled at once.
func (q *quorum) take(m *placementpb.FromSequencer) (now bool) {
	if c := m.GetConfirmed(); c != nil {
		if len(q.held) > 0 && q.held[0].Probe <= c.Probe {
			q.panel = panel{} // the round has overtaken a witness, which may be down
		}
		q.confirmed = max(q.confirmed, c.Probe)
		return false
	}
	if m.Quorum != nil || m.CheckTerm {
		q.voters = m.Quorum
	}
	if len(q.held) == 0 && q.confirms(m) {
		return true
	}
	q.held = append(q.held, m)
	return false
}

// release returns the held messages that may now be handled.
func (q *quorum) release() []*placementpb.FromSequencer {
	n := slices.IndexFunc(q.held, func(m *placementpb.FromSequencer) bool { return !q.confirms(m) })
	if n < 0 {
		n = len(q.held)
	}
	free := q.held[:n:n]
	if q.held = q.held[n:]; len(q.held) == 0 {
		q.held = nil
	}
	return free
}

// needsConfirmation reports whether a message's answer must come from a sequencer that still leads.
func needsConfirmation(m *placementpb.ToSequencer) bool {
	switch m.Body.(type) {
	case *placementpb.ToSequencer_Grant, *placementpb.ToSequencer_Query, *placementpb.ToSequencer_LeaseKeepAlive,
		*placementpb.ToSequencer_LeaseQuery, *placementpb.ToSequencer_LeaseList:
		return true
	}
	return false
}

// probe gives a request that is about to leave a new probe, if this node collects its own quorum.
func (c *Client) probe(m *placementpb.ToSequencer) {
	if !needsConfirmation(m) {
		return
	}
	c.mu.Lock()
	q := &c.mu.quorum
	voters := q.voters.GetNodes()
	if len(voters) > 0 {
		c.mu.lastProbe++
		m.Probe = c.mu.lastProbe
		voters = q.panel.choose(q.voters, c.cfg.NodeID, m.Probe)
	}
	c.mu.Unlock()
	for _, id := range voters {
		if id != c.cfg.NodeID {
			c.cfg.Link.Probe(id, &placementpb.ToSequencer{ClusterId: m.ClusterId, NodeId: m.NodeId, Session: m.Session, Probe: m.Probe,
				Body: &placementpb.ToSequencer_Witness{Witness: &placementpb.Probe{}}})
		}
	}
}

// Follows returns the epoch of the sequencer that this node has a session with, or 0 if its meta
// replica has seen a later term. The session proves that the replica has not lost its votes with a
// disk, because the sequencer checks the node's incarnation.
func (c *Client) Follows() (epoch uint64) {
	c.mu.Lock()
	epoch, ok := c.mu.epoch, c.mu.established
	c.mu.Unlock()
	if !ok || !c.votesFor(epoch) {
		return 0
	}
	return epoch
}

// votesFor reports whether this node has a meta replica that has seen no term above the epoch.
func (c *Client) votesFor(epoch uint64) bool {
	return c.cfg.MetaReplica != 0 && c.cfg.MetaTerm() <= epoch
}

// failsTermCheck reports whether a message must be dropped because this node cannot complete its
// quorum (R1). The later grants of a range share that fate, since its leader takes them in order (R4).
func (c *Client) failsTermCheck(m *placementpb.FromSequencer) bool {
	g := m.GetGrant()
	if !m.CheckTerm && g == nil || c.votesFor(m.Epoch) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if g == nil || m.Session != c.mu.session || m.Epoch != c.mu.epoch {
		return m.CheckTerm
	}
	q := &c.mu.quorum
	if m.CheckTerm {
		if q.gaps == nil {
			q.gaps = map[uint64]bool{}
		}
		q.gaps[g.RangeId] = true
	}
	return q.gaps[g.RangeId]
}

// Deliver takes a message of the sequencer or of a witness. Each sender's messages come in order.
func (c *Client) Deliver(m *placementpb.FromSequencer) {
	if m.ClusterId != c.cfg.ClusterID {
		return
	}
	ownVote := m.Probe != 0 && c.votesFor(m.Epoch)
	c.mu.Lock()
	q, current, now := &c.mu.quorum, m.Session == c.mu.session, false
	tellsTime := m.Clock != nil && current && m.Epoch >= c.mu.epoch
	switch w := m.GetWitness(); {
	case w != nil:
		if current && w.Epoch == c.mu.epoch {
			q.witness(w.NodeId, w.Probe)
			q.panel.answered(w.NodeId, w.Probe)
		}
	case !current || m.Epoch != c.mu.epoch:
		now = true // it is dropped, or begins another session
	default:
		if ownVote {
			q.witness(c.cfg.NodeID, m.Probe)
		}
		now = q.take(m)
	}
	free := q.release()
	c.mu.Unlock()
	if tellsTime {
		c.cfg.Clock.Learn(m.Clock)
	}
	for _, held := range free {
		c.handle(held)
	}
	if now {
		c.handle(m)
	}
}
