package node

import (
	"context"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/hawser-kv/hawser/cmd/version"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/router"
)

// BootstrappedError says that the cluster knows a node with another data directory. The
// node must not take part: what it has voted and acknowledged is lost to it.
type BootstrappedError struct{ NodeID uint64 }

// The text begins as etcd's.
func (e BootstrappedError) Error() string {
	return fmt.Sprintf("member %x has already been bootstrapped: the cluster knows it with another data directory, "+
		"and it can only come back with that one; without it, remove the member with `etcdctl member remove`, add a new one, and start this node with an empty --data-dir", e.NodeID)
}

// MadeAnewError says that the other nodes have lost their data and made a new cluster while
// this one was away. NodeID is one of them. This node has data of the cluster that was, and
// must not mix them with the new one's, nor have them overwritten.
type MadeAnewError struct{ NodeID uint64 }

func (e MadeAnewError) Error() string {
	return fmt.Sprintf("the cluster was bootstrapped again without this node: member %x is running with a different data directory than before. "+
		"This node's data belongs to the old cluster and is unchanged: keep it if it may be the only copy. "+
		"To join the new cluster without it, start with an empty --data-dir", e.NodeID)
}

// ReplicasError says that this node's data directory was made with another --replicas than
// that of the node NodeID. The two would count different majorities in the same Raft group.
type ReplicasError struct {
	NodeID      uint64
	Here, There int
}

func (e ReplicasError) Error() string {
	return fmt.Sprintf("the data of member %x was made for %d replicas of each range, and that of this node for %d: "+
		"--replicas must be the same on all nodes at their first start", e.NodeID, e.There, e.Here)
}

// refuse takes the sequencer's word that this node is known in another incarnation.
func (m *members) refuse() { m.exclude(BootstrappedError{m.nodeID}) }

// removed takes the sequencer's word that this node was removed.
func (m *members) removed() { m.exclude(RemovedError{m.nodeID}) }

// Register puts a node, which is this one, on record, and returns when all nodes have been
// told. While the sequencer does not serve it is asked again, until ctx ends. Errors are
// BootstrappedError, and those of the router.
func (m *members) Register(ctx context.Context, n *placementpb.Node) error {
	res, err := ask(ctx, func(done func(*placementpb.NodeResult, error)) func() { return m.client.Register(n, done) })
	switch {
	case err != nil:
		return err
	case !res.Refused:
		return nil
	case res.Reason == placementpb.RefusalReason_REFUSAL_REASON_OTHER_INCARNATION:
		m.refuse()
		return BootstrappedError{m.nodeID}
	case res.Reason == placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_NODE:
		return fmt.Errorf("node %x is not a member of the cluster", m.nodeID)
	}
	return fmt.Errorf("%w (registration of the node refused: %s)", router.ErrTooManyRequests, res.Reason)
}

// Members implements proxy.Members.
func (m *members) Members(ctx context.Context, linearizable bool) ([]proxy.Member, error) {
	list := m.List()
	if linearizable {
		res, err := ask(ctx, func(done func(*placementpb.NodeResult, error)) func() { return m.client.Register(nil, done) })
		if err != nil {
			return nil, err
		}
		list = res.Nodes
	}
	return proxy.MembersOf(list), nil
}

// self is this node as others are to know it.
func (n *Node) self() *placementpb.Node {
	return &placementpb.Node{
		NodeId: n.core.NodeID, Name: validText(n.cfg.Name),
		PeerUrls: urlStrings(n.cfg.InitialAdvertisePeerURLs), ClientUrls: urlStrings(n.cfg.AdvertiseClientURLs),
		Version: version.Get().Version, Incarnation: n.core.Incarnation(), Zone: n.cfg.Zone,
	}
}

// validText replaces what is no UTF-8, as etcd does: no message could carry it.
func validText(s string) string { return strings.ToValidUTF8(s, string(utf8.RuneError)) }

// join waits for the sequencer (S), without which no request of a client is answered, and
// puts this node on record. Then it serves: as in etcd, who talks to a node finds it in
// MemberList, and watches that require a leader are not refused. A node that is refused
// ends, now or later.
func (n *Node) join(ctx context.Context) error {
	c := n.core
	if _, _, err := c.current(ctx, placementpb.Unchecked); err != nil {
		return fmt.Errorf("waiting for the sequencer: %w", err)
	}
	if err := c.Members.Register(ctx, n.self()); err != nil {
		return err
	}
	// A node that has joined also waits for its meta replica, whose indexes Status reports.
	return c.Meta.awaitLeader(ctx, func(node uint64) bool { return node != 0 && (c.founding.Joined == nil || !c.Meta.secondHand()) })
}

// watchMembership ends the node when it may no longer take part in the cluster.
func (n *Node) watchMembership() {
	select {
	case <-n.core.Members.excluded.Done():
		n.fail(n.core.Members.Excluded())
	case <-n.stopping:
	}
}
