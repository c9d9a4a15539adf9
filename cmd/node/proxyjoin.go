package node

import (
	"context"
	"errors"
	"time"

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

// findCluster asks the seeds for the cluster to serve, and prepares the connections to its members.
func (p *Proxy) findCluster(ctx context.Context, seeds []string) error {
	err := search(ctx, [][]string{seeds}, func(t *background.Task) (err error) {
		p.cluster, err = membership.Find(t, membership.DiscoveryConfig{
			Seeds: seeds, Ask: p.asker(p.descriptionOf, 0), Heartbeat: p.cfg.HeartbeatInterval, ElectionTimeout: p.cfg.ElectionTimeout, Logger: p.log,
			AskMember: func(t *background.Task, node uint64) (*placementpb.MemberDescription, error) {
				conn, err := p.conns.Conn(node)
				if err != nil {
					return nil, err
				}
				return p.describe(t.Context(), conn)
			},
		})
		return err
	})
	if err != nil {
		return err
	}
	network := p.peerNetwork()
	network.ClusterID = p.cluster.Description().ClusterId
	p.conns = transport.NewDirect(network)
	return checkProxyPorts(&p.cfg.Config, p.cluster.Description())
}

// describe asks one member about its cluster, on a connection that outlasts a timeout.
func (p *Proxy) describe(ctx context.Context, conn grpc.ClientConnInterface) (*placementpb.MemberDescription, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout(p.cfg.ElectionTimeout))
	defer cancel()
	return p.descriptionOf(ctx, conn)
}

// descriptionOf is the question of a standalone proxy. The proxy takes in the revocations of the answer.
func (p *Proxy) descriptionOf(ctx context.Context, conn grpc.ClientConnInterface) (*placementpb.MemberDescription, error) {
	known, _ := p.knownRevocations.Load().(string)
	d, err := placementpb.NewProxiesClient(conn).Describe(ctx, &placementpb.DescribeMemberRequest{WithRevocations: true, KnownRevocations: known})
	switch {
	case status.Code(err) == codes.Unimplemented:
		return nil, errors.New("this is a client URL, or the server is not a Hawser release that accepts proxies")
	case risk.Refused(err) != nil:
		return nil, risk.Check(risk.Refused(err)...)
	case err != nil:
		return nil, errors.New(status.Convert(err).Message())
	}
	if len(d.Revocations) > 0 {
		if err := p.clientTLS.Learn(d.Revocations); err != nil {
			return nil, err
		}
		p.knownRevocations.Store(d.RevocationsDigest)
	}
	return validDescription(d, nil)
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
	if err := checkProxyPorts(&c.proxy.cfg.Config, d); err != nil {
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
