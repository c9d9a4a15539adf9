package node

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/expbackoff"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/placement/membership"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/transport"
)

// withMemberSettings returns the configuration of a proxy with what it takes from the members, and the id of their cluster.
// Most parts of a proxy depend on those settings, so a process of its own asks for them.
func withMemberSettings(ctx context.Context, cfg Config, seeds []string) (_ Config, clusterID uint64, _ error) {
	quiet := cfg
	quiet.Logger = zap.NewNop() // The proxy repeats the search, and logs what it finds.
	scout, err := newProxy(quiet)
	if err != nil {
		return cfg, 0, err
	}
	defer scout.stop()
	if err := scout.openPeerTLS(); err != nil {
		return cfg, 0, err
	}
	var described sync.Map // has each *placementpb.MemberDescription as a key
	err = scout.find(ctx, seeds, func(ctx context.Context, conn grpc.ClientConnInterface) (*placementpb.MemberDescription, error) {
		d, err := describeMember(ctx, conn, &placementpb.DescribeMemberRequest{})
		if err == nil {
			described.Store(d, nil)
		}
		return d, err
	})
	if err != nil {
		return cfg, 0, err
	}
	found := scout.cluster.Description()
	settings := []map[string]string{found.Settings}
	for key := range described.Range {
		if d := key.(*placementpb.MemberDescription); d.ClusterId == found.ClusterId {
			settings = append(settings, d.Settings)
		}
	}
	err = cfg.TakeFromMembers(settings)
	return cfg, found.ClusterId, err
}

// find puts a question to the seeds, until it knows the cluster to serve.
func (p *Proxy) find(ctx context.Context, seeds []string, q question) error {
	return search(ctx, [][]string{seeds}, func(t *background.Task) (err error) {
		p.cluster, err = membership.Find(t, membership.DiscoveryConfig{
			Seeds: seeds, Ask: p.asker(q, 0), Heartbeat: p.cfg.HeartbeatInterval, ElectionTimeout: p.cfg.ElectionTimeout, Logger: p.log,
			AskMember: func(t *background.Task, node uint64) (*placementpb.MemberDescription, error) {
				return p.askMember(t.Context(), node)
			},
		})
		return err
	})
}

// findCluster asks the seeds for the cluster to serve, and prepares the connections to its members.
func (p *Proxy) findCluster(ctx context.Context, seeds []string) error {
	if err := p.find(ctx, seeds, p.descriptionOf); err != nil {
		return err
	}
	found := p.cluster.Description()
	if found.ClusterId != p.clusterID {
		return errors.New("the cluster was replaced while this proxy started; start it again")
	}
	network := p.peerNetwork()
	network.ClusterID = found.ClusterId
	p.conns = transport.NewDirect(network)
	return checkProxy(&p.cfg.Config, found)
}

// askMember is describe on the connection to a known member.
func (p *Proxy) askMember(ctx context.Context, node uint64) (*placementpb.MemberDescription, error) {
	conn, err := p.conns.Conn(node)
	if err != nil {
		return nil, err
	}
	return p.describe(ctx, conn)
}

// describe asks one member about its cluster, on a connection that outlasts a timeout.
func (p *Proxy) describe(ctx context.Context, conn grpc.ClientConnInterface) (*placementpb.MemberDescription, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout(p.cfg.ElectionTimeout))
	defer cancel()
	return p.descriptionOf(ctx, conn)
}

// describeMember calls Proxies.Describe. The answer has all revocations that were asked for, however many they are.
func describeMember(ctx context.Context, conn grpc.ClientConnInterface, r *placementpb.DescribeMemberRequest) (*placementpb.MemberDescription, error) {
	d, err := placementpb.NewProxiesClient(conn).Describe(ctx, r, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	switch {
	case status.Code(err) == codes.Unimplemented:
		return nil, errors.New("this is a client URL, or the server is not a Hawser release that accepts proxies")
	case risk.Refused(err) != nil:
		return nil, risk.Check(risk.Refused(err)...)
	case err != nil:
		return nil, errors.New(status.Convert(err).Message())
	}
	return validDescription(d, nil)
}

// awaitLogins keeps a proxy from serving while the members serve nobody, because they are about to turn authentication on.
func (p *Proxy) awaitLogins(ctx context.Context) error {
	for p.cluster.Description().AwaitsLogins && !p.front.Auth.View().Enabled() {
		if !background.Sleep(ctx, p.cfg.HeartbeatInterval) {
			return ctx.Err()
		}
	}
	if !p.front.Auth.View().Enabled() {
		// The member may have turned it on after this proxy's last cut.
		return runTask(ctx, p.front.AwaitSequencer)
	}
	return nil
}

// sequencerConn returns the connection on which the proxy talks to the sequencer on a member.
func (p *Proxy) sequencerConn(node uint64) (grpc.ClientConnInterface, error) {
	conn, err := p.conns.Conn(node)
	if err != nil {
		return nil, err
	}
	return ownClusterConn{conn, p, node}, nil
}

// ownClusterConn opens streams only to the cluster that the proxy has joined. The ids in a stream
// do not show that, and another cluster's first cut would replace the member list that does.
type ownClusterConn struct {
	grpc.ClientConnInterface
	proxy *Proxy
	node  uint64
}

// NewStream checks after the stream is open, because a member that is replaced later breaks it.
// The caller ends a rejected stream by cancelling ctx.
func (c ownClusterConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
	if err != nil {
		return nil, err
	}
	// A member that is slow to describe itself keeps its connection; a wrong process loses it.
	closeSocket := c.proxy.conns.Closer(c.node)
	if err := c.introduce(ctx); err != nil {
		closeSocket()
		return nil, err
	}
	d, err := c.proxy.describe(ctx, c.ClientConnInterface)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if !c.proxy.cluster.Owns(c.proxy.front.Members.List(), d) {
		closeSocket()
		return nil, errors.New("the node belongs to another cluster")
	}
	// The member may have restarted with other flags.
	if err := checkProxy(&c.proxy.cfg.Config, d); err != nil {
		c.proxy.fail(err)
		return nil, err
	}
	return stream, nil
}

// introduce fails unless the other end has the member's IDs. Every release answers it at once,
// even during its start.
func (c ownClusterConn) introduce(ctx context.Context) error {
	const timeout = 10 * time.Second
	ofMember, _ := c.proxy.introductions.LoadOrStore(c.node, new(expbackoff.Patience))
	ctx, cancel := ofMember.(*expbackoff.Patience).LimitGreeting(ctx, timeout)
	defer cancel()
	front := c.proxy.front
	_, err := placementpb.NewNodesClient(c.ClientConnInterface).Introduce(ctx,
		&placementpb.IntroduceRequest{ClusterId: front.ClusterID, NodeId: front.NodeID, To: c.node})
	return err
}
