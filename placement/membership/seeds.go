package membership

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The code in seeds*.go implements --join. A node without data is a [Candidate]: it asks the seeds, the URLs
// of --join, until it can join their cluster through a member's [Door], or found one with them.
//
// A cluster is founded only if every seed says that it has none, so silence never leads to a second
// one. DESIGN.md has the rules and their reasons.

// JoinNetwork carries requests to whichever node answers at one of the URLs, on a new connection. It gives
// up by itself if that node is silent.
type JoinNetwork interface {
	Probe(t *background.Task, urls []string, r *placementpb.JoinProbe) (*placementpb.JoinStatus, error)
	Join(t *background.Task, urls []string, r *placementpb.JoinRequest) (*placementpb.JoinResponse, error)
}

var errOtherToken = errors.New("it has another --initial-cluster-token")

// JoinNode is what a candidate and a member both need.
type JoinNode struct {
	// Self is the node's id, name and advertised peer URLs.
	Self *placementpb.FoundingMember
	// Seeds are the URLs of --join, sorted.
	Seeds []string
	// Token is the cluster token.
	Token   string
	Network JoinNetwork
	// NewID draws a member id or a cluster id, which is never 0.
	NewID           func() uint64
	ElectionTimeout time.Duration
}

// probeTimeout allows for TCP and TLS. A DNS lookup that takes longer must serve a later probe.
func (n *JoinNode) probeTimeout() time.Duration { return max(2*time.Second, 2*n.ElectionTimeout) }

// sign keeps the token itself from a stranger that answers at a stale address.
func (n *JoinNode) sign(parts ...string) []byte {
	mac := hmac.New(sha256.New, []byte(n.Token))
	for _, part := range parts {
		mac.Write(append(binary.AppendUvarint(nil, uint64(len(part))), part...))
	}
	return mac.Sum(nil)
}

func (n *JoinNode) callerProof(m *placementpb.FoundingMember) []byte {
	return n.sign(append([]string{"caller", placementpb.NodeID(m.GetNodeId()).String()}, m.GetPeerUrls()...)...)
}

func (n *JoinNode) answerProof(c *placementpb.JoinCaller) []byte {
	return n.sign("answer", string(c.Proof))
}

func (n *JoinNode) caller() *placementpb.JoinCaller {
	return &placementpb.JoinCaller{Node: n.Self, Proof: n.callerProof(n.Self)}
}

// trusts reports whether a caller has this node's token.
func (n *JoinNode) trusts(c *placementpb.JoinCaller) bool {
	return c.GetNode() != nil && hmac.Equal(c.Proof, n.callerProof(c.Node))
}

// status begins the answer to a trusted caller.
func (n *JoinNode) status(c *placementpb.JoinCaller) *placementpb.JoinStatus {
	return &placementpb.JoinStatus{Proof: n.answerProof(c), Node: n.Self, Seeds: n.Seeds}
}

// probe returns the status of the node at the URLs, if that has this node's token.
func (n *JoinNode) probe(t *background.Task, urls []string, r *placementpb.JoinProbe) (*placementpb.JoinStatus, error) {
	s, err := n.Network.Probe(t, urls, r)
	if err == nil && (s.Node == nil || !hmac.Equal(s.Proof, n.answerProof(r.Caller))) {
		return nil, errOtherToken
	}
	return s, err
}

func sameURLs(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// MemberAt returns the member that has exactly these peer URLs, or nil.
func MemberAt(l *placementpb.NodeList, urls []string) *placementpb.Node {
	for _, m := range l.GetNodes() {
		if sameURLs(m.PeerUrls, urls) {
			return m
		}
	}
	return nil
}
