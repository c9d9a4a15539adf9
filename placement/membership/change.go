package membership

import (
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Policy says how this node has changes of members checked.
type Policy struct {
	// Lax is --strict-reconfig-check=false, and MaxLearners is --max-learners.
	Lax         bool
	MaxLearners int
}

// Prepare adds the policy to a request that is about to go to the sequencer, and returns a gRPC
// status if it must not. canListen returns why a lone node could not accept peers.
func (m *View) Prepare(r *placementpb.MemberRequest, policy Policy, canListen func() error) error {
	r.Strict, r.MaxLearners = !policy.Lax, uint32(min(policy.MaxLearners, 1<<16))
	switch r.Action {
	case placementpb.MemberRequest_ACTION_ADD, placementpb.MemberRequest_ACTION_ADD_LEARNER, placementpb.MemberRequest_ACTION_JOIN:
		return m.prepareToGrow(r.PeerUrls, canListen)
	}
	return nil
}

// OwnRemoval returns the answer to a request about this node once it is removed, because the
// sequencer then sends it none. Otherwise it returns nil.
func (m *View) OwnRemoval(r *placementpb.MemberRequest) *placementpb.MemberResult {
	if r.NodeId != m.nodeID || !m.WasRemoved() {
		return nil
	}
	others := slices.DeleteFunc(slices.Clone(m.Known()), func(n *placementpb.Node) bool { return n.NodeId == m.nodeID })
	return &placementpb.MemberResult{
		Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE, Nodes: &placementpb.NodeList{Nodes: others},
	}
}

// prepareToGrow makes sure that a new member could reach a node that has been alone so far.
func (m *View) prepareToGrow(peerURLs []string, canListen func() error) error {
	nodes := m.Known()
	if len(nodes) > 1 {
		return nil
	}
	if own := nodes[0].PeerUrls; len(own) > 0 && allLocal(own) && !allLocal(peerURLs) {
		return status.Errorf(codes.FailedPrecondition,
			"hawser: a member on another machine cannot reach this one at %s: restart it with --listen-peer-urls "+
				"on a reachable address, run `etcdctl member update %x --peer-urls=URL`, then add the member",
			strings.Join(own, ","), m.nodeID)
	}
	if err := canListen(); err != nil {
		return status.Errorf(codes.FailedPrecondition, "hawser: this member cannot accept peers; correct its peer flags and restart it: %v", err)
	}
	return nil
}

// allLocal reports whether the URLs can be reached only from the same machine.
func allLocal(urls []string) bool {
	return !slices.ContainsFunc(urls, func(text string) bool {
		u, err := url.Parse(text)
		if err != nil {
			return true
		}
		addr, err := netip.ParseAddr(u.Hostname())
		return !strings.HasPrefix(u.Scheme, "unix") && u.Hostname() != "localhost" && (err != nil || !addr.IsLoopback())
	})
}
