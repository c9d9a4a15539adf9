package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file is how a standalone proxy finds its cluster, and finds it again.

var errProxyVersion = errors.New("the cluster is at version 1, and proxies need version 2: " +
	"upgrade every member, then run 'hawser upgrade finish' (a new cluster needs only all its members to start)")

// discover asks the seeds until one describes a cluster that accepts proxies.
func (p *Proxy) discover(ctx context.Context) (*placementpb.MemberDescription, error) {
	cfg := &p.n.cfg
	deadline := time.Now().Add(discoverTimeouts * cfg.ElectionTimeout)
	for {
		found, failures := p.askSeeds(ctx)
		var best *placementpb.MemberDescription
		for _, d := range found {
			if d.ClusterId != found[0].ClusterId {
				return nil, fmt.Errorf("--join names members of two clusters, %x and %x: remove the wrong URLs", found[0].ClusterId, d.ClusterId)
			}
			if best == nil || d.ClusterVersion > best.ClusterVersion {
				best = d
			}
		}
		if version := placementpb.Version(best.GetClusterVersion()); best != nil && version != placementpb.Version1 {
			if failures != nil {
				p.n.log.Warn("some URLs of --join do not answer", zap.Error(failures))
			}
			return best, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(cfg.HeartbeatInterval):
		}
		switch {
		case time.Now().Before(deadline):
		case best != nil:
			return nil, errProxyVersion
		default:
			return nil, fmt.Errorf("no member answers at --join; check that it names peer URLs, that the --peer-* TLS flags match the "+
				"cluster's, and that a single node runs with --accept-proxies:\n%w", failures)
		}
	}
}

// askSeeds asks all seeds at once, each over a new connection, so that names are resolved anew.
func (p *Proxy) askSeeds(ctx context.Context) (found []*placementpb.MemberDescription, failures error) {
	found, errs := make([]*placementpb.MemberDescription, len(p.seeds)), make([]error, len(p.seeds))
	var asking sync.WaitGroup
	for i, seed := range urlStrings(p.seeds) {
		asking.Go(func() {
			var err error
			if found[i], err = p.describeAt(ctx, seed); err != nil {
				errs[i] = fmt.Errorf("%s: %w", seed, err)
			}
		})
	}
	asking.Wait()
	return slices.DeleteFunc(found, func(d *placementpb.MemberDescription) bool { return d == nil }), errors.Join(errs...)
}

// describeAt asks whichever node answers at the URLs.
func (p *Proxy) describeAt(ctx context.Context, urls ...string) (*placementpb.MemberDescription, error) {
	conn, err := p.conns.Dial(func() []string { return urls })
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return p.describe(ctx, conn)
}

// describe asks one member about its cluster.
func (p *Proxy) describe(ctx context.Context, conn grpc.ClientConnInterface) (*placementpb.MemberDescription, error) {
	ctx, cancel := context.WithTimeout(ctx, max(2*p.n.cfg.ElectionTimeout, answerTimeout))
	defer cancel()
	d, err := placementpb.NewProxiesClient(conn).Describe(ctx, &placementpb.DescribeMemberRequest{})
	switch l := d.GetMembers(); {
	case status.Code(err) == codes.Unimplemented:
		return nil, errors.New("this is a client URL, or the server is not a Hawser release that accepts proxies")
	case err != nil:
		return nil, errors.New(status.Convert(err).Message())
	case d.ClusterId == 0 || len(l.GetNodes()) == 0 || l.Generation() > 0 && meta.CheckMembers(l) != "":
		return nil, errors.New("the node sent an invalid member list")
	}
	return d, nil
}

// watchCluster keeps the description for Status current. Without a sequencer it looks for members
// that the proxy does not know yet.
func (p *Proxy) watchCluster() {
	n, c := p.n, p.n.core
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.background(func() {
		<-n.stopping
		cancel()
	})
	t := time.NewTicker(n.cfg.ElectionTimeout)
	defer t.Stop()
	report := searchReport{log: n.log}
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		if leader := c.Meta.Leader(); leader != 0 {
			report = searchReport{log: n.log}
			p.replacement = replacement{}
			if d := p.describeMember(ctx, leader); d != nil && p.isOwnCluster(d) {
				p.member.Store(d)
			}
		} else if err := p.searchCluster(ctx, &report); err != nil {
			n.fail(err)
			return
		}
	}
}

// describeMember returns nil if the member does not answer.
func (p *Proxy) describeMember(ctx context.Context, node uint64) *placementpb.MemberDescription {
	conn, err := p.conns.Conn(node)
	if err != nil {
		return nil
	}
	d, _ := p.describe(ctx, conn)
	return d
}

// searchCluster asks the known members and the seeds for a newer member list. It fails if members
// of this proxy's cluster have been replaced by another cluster, and none of them answers.
func (p *Proxy) searchCluster(ctx context.Context, report *searchReport) error {
	c := p.n.core
	known := c.Members.Known()
	found := make([]*placementpb.MemberDescription, len(known))
	var asking sync.WaitGroup
	for i, m := range known {
		asking.Go(func() { found[i], _ = p.describeAt(ctx, m.PeerUrls...) })
	}
	atSeeds, _ := p.askSeeds(ctx)
	asking.Wait()
	var own, other *placementpb.MemberDescription
	for _, d := range append(found, atSeeds...) {
		switch {
		case d == nil:
		case p.isOwnCluster(d):
			own = d
			c.Members.Learn(d.Members)
		case d.ClusterVersion != 0:
			other = d
		}
	}
	if ctx.Err() == nil {
		report.found(own, other)
	}
	if own != nil {
		other = nil
	}
	if p.replacement.confirmed(known, other, time.Now()) {
		return fmt.Errorf("cluster %x was restored or replaced, or forced anew, and cluster %x answers at its addresses: restart the proxy to serve that one",
			c.ClusterID, other.ClusterId)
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
	var slow error
	err = c.proxy.conns.Verify(c.node, func() error {
		if err := c.introduce(ctx); err != nil {
			return err
		}
		var d *placementpb.MemberDescription
		if d, slow = c.proxy.describe(ctx, c.ClientConnInterface); slow == nil && !c.proxy.isOwnCluster(d) {
			return errors.New("the node belongs to another cluster")
		}
		return nil
	})
	switch {
	case err != nil:
		return nil, err
	case slow != nil:
		return nil, status.Error(codes.Unavailable, slow.Error())
	}
	return stream, nil
}

// introduce fails unless the other end has the member's IDs. Every release answers it at once,
// even during its start.
func (c ownClusterConn) introduce(ctx context.Context) error {
	const timeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	core := c.proxy.n.core
	_, err := placementpb.NewNodesClient(c.ClientConnInterface).Introduce(ctx,
		&placementpb.IntroduceRequest{ClusterId: core.ClusterID, NodeId: core.NodeID, To: c.node})
	return err
}

// isOwnCluster also detects a cluster that was bootstrapped again with the same flags, and so the same id.
func (p *Proxy) isOwnCluster(d *placementpb.MemberDescription) bool {
	c := p.n.core
	known := c.Members.List()
	return d.ClusterId == c.ClusterID && !slices.ContainsFunc(d.Members.Nodes, func(m *placementpb.Node) bool {
		was := known.Get(m.NodeId).GetIncarnation()
		return len(was) > 0 && len(m.Incarnation) > 0 && !bytes.Equal(was, m.Incarnation)
	})
}
