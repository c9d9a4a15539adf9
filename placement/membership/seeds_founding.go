package membership

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// quietTimeouts is for how many election timeouts a founder must have heard of no cluster. A
	// member dials each of its peers at least once per timeout.
	quietTimeouts = 2
	// maxSeedBytes bounds the seed, which every founder stores.
	maxSeedBytes = 4 << 10
	// maxBackoffAttempts bounds the pause after a failed attempt, in multiples of its duration.
	maxBackoffAttempts = 5
)

// obstacleLocked says why this node cannot be a founder now, or returns "".
func (c *Candidate) obstacleLocked() string {
	switch {
	case c.mu.ticket != nil:
		return "it is becoming a member of a cluster"
	case c.cfg.JoinOnly:
		return "it has --initial-cluster-state=existing"
	case c.cfg.WasMember:
		return "it was removed from a cluster that may still run; list a current member in --join, or empty its data directory and restart it"
	case c.cfg.Now().Sub(c.mu.quietSince) >= quietTimeouts*c.cfg.ElectionTimeout:
		return ""
	case c.mu.disturbed:
		return "a member of an existing cluster is in contact with it"
	}
	return "it is still listening for members of an existing cluster"
}

// found has a new cluster chosen, if this node is the first seed and all are willing. It is the
// proposer of Paxos with all seeds as the quorum, and r has asked them for their promises.
func (c *Candidate) found(t *background.Task, r round) (JoinTicket, error) {
	founders, err := c.founders(r)
	if err != nil {
		return JoinTicket{}, err
	}
	ballot := c.ballot
	if ballot == nil {
		return JoinTicket{}, waitf("no node of --join has a cluster; %s will bootstrap one", c.cfg.Seeds[0])
	}
	promises, err := c.promises(r, ballot, nil)
	if err != nil {
		return JoinTicket{}, err
	}
	latest := slices.MaxFunc(promises, func(a, b *placementpb.JoinPromise) int { return compareBallots(a.Accepted, b.Accepted) })
	f, err := c.proposal(t, founders, latest.Proposal)
	if err != nil {
		return JoinTicket{}, err
	}
	c.outbid(ballot) // a ballot has one proposal
	if err := c.propose(t, founders, ballot, f); err != nil {
		// Two deciders could otherwise interrupt each other for ever.
		t.Sleep(t.Now().Sub(r.began) * time.Duration(c.cfg.NewID()%maxBackoffAttempts))
		return JoinTicket{}, err
	}
	// The others could ask, but the first seed's name may lead them to another process.
	c.ask(t, &placementpb.JoinProbe{Chosen: f})
	if ticket, ok := c.seatIn(f); ok {
		return ticket, c.checkSeed(ticket)
	}
	return JoinTicket{}, waitf("cluster %x is being bootstrapped without this node, which will join it", f.Agreement.ClusterId)
}

// outbid makes the next ballot higher than another.
func (c *Candidate) outbid(other *placementpb.JoinBallot) {
	c.ballot = &placementpb.JoinBallot{Round: max(c.ballot.GetRound(), other.GetRound()+1), NodeId: c.cfg.Self.NodeId}
}

// promises has this node promise itself to a ballot and accept the proposal, if there is one. It
// returns that promise and those of a round, or an error unless all are to the ballot.
func (c *Candidate) promises(r round, ballot *placementpb.JoinBallot, proposal *placementpb.Founding) ([]*placementpb.JoinPromise, error) {
	c.mu.Lock()
	var err error
	if obstacle := c.obstacleLocked(); obstacle != "" {
		err = errors.New(obstacle)
	} else {
		err = c.promiseLocked(ballot, proposal)
	}
	all := []*placementpb.JoinPromise{c.mu.promise}
	c.mu.Unlock()
	if err != nil {
		return nil, waitf("this node cannot bootstrap a cluster: %w", err)
	}
	for _, a := range r.answers {
		if a.Promise == nil {
			return nil, waitf("%w", OlderPeerError{a.seed})
		}
		all = append(all, a.Promise)
	}
	for _, p := range all {
		if compareBallots(p.Promised, ballot) != 0 {
			c.outbid(p.Promised)
			err = waitf("another process at %s has begun to bootstrap the cluster", c.cfg.Seeds[0])
		}
	}
	return all, err
}

// proposal returns the cluster to propose. earlier is the last proposal that a founder has accepted,
// or nil. It may have been chosen, so its founders stay: each has one disk, and so no two clusters of
// theirs can both have a quorum.
func (c *Candidate) proposal(t *background.Task, founders []*placementpb.FoundingMember, earlier *placementpb.Founding) (*placementpb.Founding, error) {
	if earlier != nil && bindsToFounders(earlier, founders) {
		return earlier, checkQuorumRemains(earlier, founders)
	}
	agreement := &placementpb.FoundingAgreement{ClusterId: c.cfg.NewID()}
	if c.cfg.ChooseSeed != nil {
		var err error
		if agreement.Seed, err = c.cfg.ChooseSeed(t.Context()); err != nil {
			return nil, err
		}
		if len(agreement.Seed) > maxSeedBytes {
			return nil, fmt.Errorf("the description of the backup has %d bytes, and at most %d are allowed", len(agreement.Seed), maxSeedBytes)
		}
	}
	// The choice of the backup is repeated because the earlier one may have failed to restore.
	if sameNodes(earlier.GetMembers(), founders) && earlier.Agreement != nil && bytes.Equal(earlier.Agreement.Seed, agreement.Seed) {
		return earlier, nil
	}
	return &placementpb.Founding{Members: founders, Replicas: uint32(min(c.cfg.Replicas, len(founders))), Agreement: agreement}, nil
}

// bindsToFounders reports whether a proposal for other founders rules out one for the present nodes.
func bindsToFounders(earlier *placementpb.Founding, present []*placementpb.FoundingMember) bool {
	switch f := (Founding{Founding: earlier}); {
	case sameNodes(earlier.Members, present):
		return false
	case len(earlier.Members) == 2 && len(present) == 2:
		return false // Each cluster needs the node that they share.
	default:
		// The loss of all disks cannot be told from a first start.
		return slices.ContainsFunc(present, func(m *placementpb.FoundingMember) bool { return f.Member(m.NodeId) != nil })
	}
}

// checkQuorumRemains returns an error if a proposal would have no quorum among the present nodes. The
// absent ones may have one, so no other proposal is safe either.
func checkQuorumRemains(earlier *placementpb.Founding, present []*placementpb.FoundingMember) error {
	remaining := Founding{&placementpb.Founding{Members: present}}
	if most(Founding{earlier}.MetaVoters(), func(id uint64) bool { return remaining.Member(id) != nil }) {
		return nil
	}
	return waitf("the bootstrap of cluster %x had begun, and too many of its founders have lost their data directories; "+
		"make sure that their processes have ended, then restart all nodes of --join with empty directories", earlier.Agreement.GetClusterId())
}

// propose returns nil if all founders have accepted a proposal.
func (c *Candidate) propose(t *background.Task, founders []*placementpb.FoundingMember, ballot *placementpb.JoinBallot, f *placementpb.Founding) error {
	// The answers of one round are from different moments. If the same nodes give them twice,
	// there was a moment at which none had a cluster.
	r := c.ask(t, &placementpb.JoinProbe{Confirm: true, Ballot: ballot, Proposal: f})
	confirmed, err := c.founders(r)
	if err != nil {
		return err
	}
	if !sameNodes(founders, confirmed) {
		return waitf("a node of --join has restarted")
	}
	_, err = c.promises(r, ballot, f)
	return err
}

func sameNodes(a, b []*placementpb.FoundingMember) bool {
	return slices.EqualFunc(a, b, func(a, b *placementpb.FoundingMember) bool { return a.NodeId == b.NodeId })
}

// founders returns the nodes at all seeds by ascending id, or why they cannot found a cluster.
func (c *Candidate) founders(r round) ([]*placementpb.FoundingMember, error) {
	founders := []*placementpb.FoundingMember{c.cfg.Self}
	var problems []string
	for _, a := range r.answers {
		if err := c.checkFounder(a); err != nil {
			problems = append(problems, fmt.Sprintf("%s: %v", a.seed, err))
		} else {
			founders = append(founders, a.Node)
		}
	}
	c.mu.Lock()
	if obstacle := c.obstacleLocked(); obstacle != "" {
		problems = append(problems, "this node: "+obstacle)
	}
	c.mu.Unlock()
	if len(problems) > 0 {
		return nil, waitf("found no cluster to join, and a new one needs every node of --join: %s", strings.Join(problems, "; "))
	}
	slices.SortFunc(founders, func(a, b *placementpb.FoundingMember) int { return cmp.Compare(a.NodeId, b.NodeId) })
	// A node may be listed with several URLs.
	if founders = slices.CompactFunc(founders, func(a, b *placementpb.FoundingMember) bool { return a.NodeId == b.NodeId }); len(founders) < 2 {
		return nil, waitf("--join names no other node")
	}
	return founders, nil
}

func (c *Candidate) checkFounder(a answer) error {
	switch {
	case a.err != nil:
		return a.err
	case !slices.Contains(a.Node.PeerUrls, a.seed):
		return fmt.Errorf("the node that answers advertises %s; check DNS, and list advertised peer URLs in --join", strings.Join(a.Node.PeerUrls, ","))
	case a.ClusterId != 0:
		return errors.New("it has a cluster")
	case a.Obstacle != "":
		return errors.New(a.Obstacle)
	case !slices.Equal(a.Seeds, c.cfg.Seeds):
		return fmt.Errorf("it has another --join: %s", strings.Join(a.Seeds, ","))
	case a.Restores != (c.cfg.ChooseSeed != nil):
		return errors.New("only one of it and this node starts from a backup")
	}
	return nil
}

// seatIn returns this node's place among founders. Another node at the same URLs has none, because
// the one that agreed may be running, or may have voted and lost its disk.
func (c *Candidate) seatIn(f *placementpb.Founding) (JoinTicket, bool) {
	id := c.cfg.Self.NodeId
	if f.GetAgreement().GetClusterId() == 0 || f.Joined != nil || (Founding{Founding: f}).Check(id) != nil {
		return JoinTicket{}, false
	}
	return JoinTicket{ClusterID: f.Agreement.ClusterId, NodeID: id, Founding: f}, true
}

// checkSeed keeps a founder from starting empty beside others that start from a backup.
func (c *Candidate) checkSeed(t JoinTicket) error {
	if len(t.Founding.Agreement.Seed) > 0 && c.cfg.ChooseSeed == nil {
		return waitf("the cluster is being bootstrapped from a backup; restart this node with the flags of the others")
	}
	return nil
}
