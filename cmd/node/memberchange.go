package node

import (
	"context"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/peernet"
)

// MemberPolicy says how this node has changes of members checked.
type MemberPolicy struct {
	// Lax is --strict-reconfig-check=false, and MaxLearners is --max-learners.
	Lax         bool
	MaxLearners int
}

// Change implements proxy.Members.
func (m *members) Change(ctx context.Context, r *placementpb.MemberRequest) (*placementpb.MemberResult, error) {
	r.Strict, r.MaxLearners = !m.policy.Lax, uint32(min(m.policy.MaxLearners, 1<<16))
	if len(r.PeerUrls) > 0 && peernet.CheckURLs(r.PeerUrls) != nil {
		return &placementpb.MemberResult{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_INVALID}, nil
	}
	if r.Action == placementpb.MemberRequest_ACTION_ADD || r.Action == placementpb.MemberRequest_ACTION_ADD_LEARNER {
		if err := m.prepareToGrow(r.PeerUrls); err != nil {
			return nil, err
		}
	}
	// A node that is removed gets no further answer from the sequencer.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.excluded, cancel)()
	result, err := ask(ctx, func(done func(*placementpb.MemberResult, error)) func() { return m.client.Member(r, done) })
	if err != nil && r.NodeId == m.nodeID && m.wasRemoved() {
		others := slices.DeleteFunc(slices.Clone(m.Known()), func(n *placementpb.Node) bool { return n.NodeId == m.nodeID })
		return &placementpb.MemberResult{
			Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE, Nodes: &placementpb.NodeList{Nodes: others},
		}, nil
	}
	return result, err
}

// prepareToGrow makes sure that a new member could reach a node that has been alone so far.
func (m *members) prepareToGrow(peerURLs []string) error {
	nodes := m.Known()
	if len(nodes) > 1 || m.canListen == nil {
		return nil
	}
	if own := nodes[0].PeerUrls; len(own) > 0 && allLocal(own) && !allLocal(peerURLs) {
		return status.Errorf(codes.FailedPrecondition,
			"hawser: a member on another machine cannot reach this one at %s: restart it with --listen-peer-urls "+
				"on a reachable address, run `etcdctl member update %x --peer-urls=URL`, then add the member",
			strings.Join(own, ","), m.nodeID)
	}
	if err := m.canListen(); err != nil {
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
