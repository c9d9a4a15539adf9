package join

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// quietTimeouts is for how many election timeouts a founder must have heard of no cluster. A
	// member dials each of its peers at least once per timeout.
	quietTimeouts = 2
	// maxSeedBytes bounds the seed, which every founder stores.
	maxSeedBytes = 4 << 10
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

// found creates the agreement on a new cluster, if this node is the first seed and all are willing.
func (c *Candidate) found(t *background.Task, r round) (Ticket, error) {
	founders, err := c.founders(r)
	if err != nil {
		return Ticket{}, err
	}
	if first := c.cfg.Seeds[0]; !slices.Contains(c.cfg.Self.PeerUrls, first) {
		return Ticket{}, waitf("no node of --join has a cluster; %s will bootstrap one", first)
	}
	agreement := &placementpb.FoundingAgreement{ClusterId: c.cfg.NewID()}
	if c.cfg.ChooseSeed != nil {
		if agreement.Seed, err = c.cfg.ChooseSeed(t.Context()); err != nil {
			return Ticket{}, err
		}
		if len(agreement.Seed) > maxSeedBytes {
			return Ticket{}, fmt.Errorf("the description of the backup has %d bytes, and at most %d are allowed", len(agreement.Seed), maxSeedBytes)
		}
	}
	// The answers of one round are from different moments. If the same processes give them twice,
	// there was a moment at which none had a cluster.
	confirmed, err := c.founders(c.ask(t, true))
	if err != nil {
		return Ticket{}, err
	}
	if !slices.EqualFunc(founders, confirmed, func(a, b *placementpb.FoundingMember) bool { return a.NodeId == b.NodeId }) {
		return Ticket{}, waitf("a node of --join has restarted")
	}
	f := &placementpb.Founding{Members: founders, Replicas: uint32(min(c.cfg.Replicas, len(founders))), Agreement: agreement}
	return Ticket{ClusterID: agreement.ClusterId, NodeID: c.cfg.Self.NodeId, Founding: f}, nil
}

// founders returns the nodes at all seeds by ascending id, or why they cannot found a cluster.
func (c *Candidate) founders(r round) ([]*placementpb.FoundingMember, error) {
	founders := []*placementpb.FoundingMember{c.cfg.Self}
	var problems []string
	oldRelease := false
	for _, a := range r.answers {
		if err := c.checkFounder(a); err != nil {
			problems = append(problems, fmt.Sprintf("%s: %v", a.seed, err))
			oldRelease = oldRelease || errors.Is(err, ErrOldRelease)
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
		return nil, waitError{fmt.Errorf("found no cluster to join, and a new one needs every node of --join: %s", strings.Join(problems, "; ")), oldRelease}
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

// seat returns this node's place in an agreement that another founder has, if it may take it.
//
// The process that agreed may always do so. A later one cannot know whether its predecessor voted
// and lost the disk, so it needs every other founder's word that there has been no election.
func (c *Candidate) seat(r round) (Ticket, bool) {
	for _, a := range r.answers {
		f := membership.Founding{Founding: a.GetAgreed()}
		i := slices.IndexFunc(f.GetMembers(), func(m *placementpb.FoundingMember) bool { return sameURLs(m.PeerUrls, c.cfg.Self.PeerUrls) })
		if i < 0 || f.Agreement.GetClusterId() == 0 || f.Joined != nil || f.Check(f.Members[i].NodeId) != nil {
			continue
		}
		own := f.Members[i]
		mayHaveVoted := func(m *placementpb.FoundingMember) bool { return m != own && !r.vouches(m, f.Founding) }
		if own.NodeId == c.cfg.Self.NodeId || !slices.ContainsFunc(f.Members, mayHaveVoted) {
			return Ticket{ClusterID: f.Agreement.ClusterId, NodeID: own.NodeId, Founding: f.Founding}, true
		}
	}
	return Ticket{}, false
}

// vouches reports whether a founder has answered that it knows of no election in the cluster.
func (r round) vouches(m *placementpb.FoundingMember, f *placementpb.Founding) bool {
	return slices.ContainsFunc(r.answers, func(a answer) bool {
		return a.err == nil && sameURLs(a.Node.PeerUrls, m.PeerUrls) && !a.Begun && (a.ClusterId == 0 && a.Agreed == nil || proto.Equal(a.Agreed, f))
	})
}

// checkSeed keeps a founder from starting empty beside others that start from a backup.
func (c *Candidate) checkSeed(t Ticket) error {
	if len(t.Founding.Agreement.Seed) > 0 && c.cfg.ChooseSeed == nil {
		return waitf("the cluster is being bootstrapped from a backup; restart this node with the flags of the others")
	}
	return nil
}
