package node

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/peernet"
)

// members implements proxy.Members.
type members struct {
	*membership.View
	client  *client.Client
	policy  membership.Policy
	network Network
}

// Current implements proxy.Members.
func (m *members) Current(ctx context.Context) (*placementpb.NodeList, error) {
	res, err := ask(ctx, func(done func(*placementpb.NodeResult, error)) func() { return m.client.Register(nil, done) })
	return res.GetNodes(), err
}

// Change implements proxy.Members.
func (m *members) Change(ctx context.Context, r *placementpb.MemberRequest) (*placementpb.MemberResult, error) {
	if len(r.PeerUrls) > 0 && peernet.CheckURLs(r.PeerUrls) != nil {
		return &placementpb.MemberResult{Refused: true, Reason: placementpb.RefusalReason_REFUSAL_REASON_INVALID}, nil
	}
	if err := m.Prepare(r, m.policy, m.network.CanListen); err != nil {
		return nil, err
	}
	// A node that is removed gets no further answer from the sequencer.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.WhenExcluded(), cancel)()
	result, err := ask(ctx, func(done func(*placementpb.MemberResult, error)) func() { return m.client.Member(r, done) })
	if removed := m.OwnRemoval(r); err != nil && removed != nil {
		return removed, nil
	}
	return result, err
}

// Incarnation names the data directory: see membership.OpenIncarnation.
func (c *Core) Incarnation() []byte { return slices.Clone(c.incarnation) }

// Join waits for the sequencer and puts this node on record as self, whose labels become its configured
// ones. Then the node may serve. One that is refused ends, now or later.
func (c *Core) Join(t *background.Task, self *placementpb.Node) error {
	if err := c.AwaitSequencer(t); err != nil {
		return err
	}
	self.ConfiguredLabels = self.AllLabels()
	return membership.Join(t, c.Client, self, c.founding, c.Meta.MetaStatus)
}

// self is this node as others are to know it.
func (n *Node) self() *placementpb.Node {
	self := &placementpb.Node{
		NodeId: n.core.NodeID, Name: validText(n.cfg.Name),
		PeerUrls: config.URLStrings(n.cfg.InitialAdvertisePeerURLs), ClientUrls: config.URLStrings(n.cfg.AdvertiseClientURLs),
		Version: config.Version, Incarnation: n.core.Incarnation(),
	}
	n.cfg.ApplyLabels(self)
	return self
}

// validText replaces what is no UTF-8, as etcd does: no message could carry it.
func validText(s string) string { return strings.ToValidUTF8(s, string(utf8.RuneError)) }
