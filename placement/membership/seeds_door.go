package membership

import (
	"errors"
	"fmt"
	"strings"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxURLBytes bounds the peer URLs of a candidate, as for `etcdctl member add`.
const maxURLBytes = 4 << 10

// JoinCluster is a member's view of its cluster.
type JoinCluster struct {
	ID       uint64
	Founding *placementpb.Founding
	Members  *View
	Version  *Version
	// Change sends a request to the sequencer, with the member's policy.
	Change func(*placementpb.MemberRequest, func(*placementpb.MemberResult, error)) (withdraw func())
}

// Door is a member's side of --join. It is safe for concurrent use.
type Door struct {
	JoinNode
	Cluster JoinCluster
	// Accept is --accept-joins. Probes are answered without it.
	Accept bool
	Logger *zap.Logger
}

// Answer answers a probe.
func (d *Door) Answer(r *placementpb.JoinProbe) *placementpb.JoinStatus {
	if !d.trusts(r.Caller) {
		return &placementpb.JoinStatus{}
	}
	s := d.status(r.Caller)
	s.ClusterId, s.Members = d.Cluster.ID, d.Cluster.Members.List()
	if d.Cluster.Founding.GetAgreement() != nil {
		s.Agreed = d.Cluster.Founding
	}
	return s
}

// Join takes the next step towards a place for the caller.
func (d *Door) Join(t *background.Task, r *placementpb.JoinRequest) *placementpb.JoinResponse {
	var err error
	incompatible := false
	switch version := d.Cluster.Version.Current(); {
	case !d.trusts(r.Caller):
		err = errOtherToken
	case r.ClusterId != d.Cluster.ID:
		err = fmt.Errorf("it is a member of cluster %x", d.Cluster.ID)
	case !d.Accept:
		err = errors.New("it does not run with --accept-joins")
	case len(r.Caller.Node.PeerUrls) == 0 || len(strings.Join(r.Caller.Node.PeerUrls, ",")) > maxURLBytes:
		err = fmt.Errorf("peer URLs must have 1 to %d bytes", maxURLBytes)
	case version == 0:
		err = errNoQuorum
	case placementpb.Version(r.MaxVersion) < version:
		err, incompatible = fmt.Errorf("the cluster version is %d, and this node's release supports only %d; upgrade this node", version, r.MaxVersion), true
	default:
		var members *placementpb.NodeList
		if members, err = d.admit(t, r.Caller.Node); err == nil {
			id := MemberAt(members, r.Caller.Node.PeerUrls).GetNodeId()
			d.Logger.Info("accepted a joining node", zap.Stringer("member-id", placementpb.NodeID(id)), zap.Strings("peer-urls", r.Caller.Node.PeerUrls))
			return &placementpb.JoinResponse{NodeId: id, Members: members, StoredVersion: uint32(version)}
		}
	}
	return &placementpb.JoinResponse{Refusal: err.Error(), Incompatible: incompatible}
}

// admit returns members that include the candidate, or starts to replace its earlier self.
func (d *Door) admit(t *background.Task, candidate *placementpb.FoundingMember) (*placementpb.NodeList, error) {
	result, err := d.change(t, candidate, &placementpb.MemberRequest{
		Action: placementpb.MemberRequest_ACTION_JOIN, NodeId: d.NewID(), PeerUrls: candidate.PeerUrls,
	})
	if err != nil {
		return nil, err
	}
	if !result.Refused {
		return result.Nodes, nil
	}
	earlier := MemberAt(result.Nodes, candidate.PeerUrls)
	if result.Reason != placementpb.RefusalReason_REFUSAL_REASON_PEER_URL_EXISTS || earlier == nil {
		return nil, explain(result)
	}
	if !earlier.Role.Leaving() {
		result, err = d.change(t, candidate, &placementpb.MemberRequest{
			Action: placementpb.MemberRequest_ACTION_REPLACE, NodeId: earlier.NodeId, Successor: d.NewID(),
		})
		if err == nil && result.Refused {
			err = explain(result)
		}
		if err != nil {
			return nil, fmt.Errorf("member %x has this node's peer URLs and cannot be replaced: %w", earlier.NodeId, err)
		}
		d.Logger.Warn("replacing a member that has lost its data",
			zap.Stringer("member-id", placementpb.NodeID(earlier.NodeId)), zap.Strings("peer-urls", earlier.PeerUrls))
	}
	return nil, fmt.Errorf("member %x, which had this node's peer URLs, is being removed", earlier.NodeId)
}

// change calls the candidate back before it asks the sequencer. That shows that its URLs lead to it
// and not to a member, that its certificate is valid for them, and that it still has no data.
func (d *Door) change(t *background.Task, candidate *placementpb.FoundingMember, r *placementpb.MemberRequest) (*placementpb.MemberResult, error) {
	urls := strings.Join(candidate.PeerUrls, ",")
	switch s, err := d.probe(t, candidate.PeerUrls, &placementpb.JoinProbe{Caller: d.caller()}); {
	case err != nil:
		return nil, fmt.Errorf("it cannot reach this node at %s: %w", urls, err)
	case s.ClusterId != 0:
		return nil, fmt.Errorf("member %x is alive at %s; check DNS and --initial-advertise-peer-urls", s.Node.NodeId, urls)
	case s.Node.NodeId != candidate.NodeId:
		return nil, fmt.Errorf("another node answers at %s; check DNS and --initial-advertise-peer-urls", urls)
	}
	r.Permit = placementpb.Unchecked
	left := t.Countdown(d.probeTimeout())
	result, err := client.WhileNotServing(t, d.probeTimeout(), func(done func(*placementpb.MemberResult, error)) func() {
		return d.Cluster.Change(r, done)
	})
	if err != nil && left() <= 0 {
		err = errNoQuorum
	}
	return result, err
}

var errNoQuorum = errors.New("it has no quorum; start the other members, or see `hawser recover plan` if most have lost their data")

func explain(result *placementpb.MemberResult) error {
	if result.Message != "" {
		return errors.New(result.Message)
	}
	switch result.Reason {
	case placementpb.RefusalReason_REFUSAL_REASON_TOO_MANY_LEARNERS:
		return errors.New("the cluster has as many learners as --max-learners allows")
	case placementpb.RefusalReason_REFUSAL_REASON_PEER_URL_EXISTS:
		return errors.New("a member has some of this node's peer URLs, but not the same list")
	case placementpb.RefusalReason_REFUSAL_REASON_MEMBER_ALIVE:
		return errors.New("it is alive")
	case placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY, placementpb.RefusalReason_REFUSAL_REASON_NOT_ENOUGH_STARTED:
		return errors.New("the meta group or a range would have no quorum; start the members that are down, and see `hawser cluster status`")
	}
	return fmt.Errorf("the sequencer refused: %s", result.Reason)
}
