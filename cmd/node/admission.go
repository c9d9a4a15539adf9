package node

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A node that has lost its disk must not vote again where it has voted. The sequencer
// refuses it, but to have one the others may need its vote. So each node introduces itself
// to the others first, as in etcd (etcd/M8), and takes part in nothing before enough of them
// have said that they do not know it in another incarnation.
//
// When most nodes lose their disks at once, nobody may be left who knows them, and they make
// a new cluster. A node with data of the old one must find that out before it talks to them:
// Raft would mix the two, or overwrite the old data. So it compares, too, who answers with
// whom it has on record. A node that runs may have been out of reach meanwhile: it looks again
// at each node that it is connected to anew.
//
// Each node writes the voters of the first range from its own --replicas. Nodes that differ in
// it open no streams to each other, and do not count each other's answers: so all that take part
// have the value that most of the meta group's voters have. Older releases did not compare it, so
// a node that is on record does not end because one other differs: that one may be the odd one.

// gate keeps other nodes from all services of this one but Nodes until it is opened.
type gate struct {
	opened chan struct{}
	once   sync.Once
}

func newGate() *gate { return &gate{opened: make(chan struct{})} }

// open lets everybody in.
func (g *gate) open() { g.once.Do(func() { close(g.opened) }) }

// isOpen says whether this node was let in itself.
func (g *gate) isOpen() bool {
	select {
	case <-g.opened:
		return true
	default:
		return false
	}
}

// wait waits until a method may be called.
func (g *gate) wait(ctx context.Context, method string) error {
	if strings.HasPrefix(method, "/"+placementpb.Nodes_ServiceDesc.ServiceName+"/") {
		return nil
	}
	select {
	case <-g.opened:
		return nil
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

func (g *gate) serverOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			if err := g.wait(ctx, info.FullMethod); err != nil {
				return nil, err
			}
			return handler(ctx, req)
		}),
		grpc.ChainStreamInterceptor(func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			if err := g.wait(s.Context(), info.FullMethod); err != nil {
				return err
			}
			return handler(srv, s)
		}),
	}
}

// nodesServer answers what other nodes ask of this one.
type nodesServer struct {
	placementpb.UnimplementedNodesServer
	core     *Core
	admitted *gate
}

// Introduce implements placementpb.NodesServer.
func (s nodesServer) Introduce(_ context.Context, r *placementpb.IntroduceRequest) (*placementpb.IntroduceResponse, error) {
	c := s.core
	if r.ClusterId != c.ClusterID {
		return nil, status.Errorf(codes.FailedPrecondition, "cluster ID mismatch: node %x is of cluster %x, node %x of cluster %x: "+
			"their data directories were made with different values of --initial-cluster or --initial-cluster-token",
			r.NodeId, r.ClusterId, c.NodeID, c.ClusterID)
	}
	if r.To != c.NodeID {
		return nil, status.Errorf(codes.FailedPrecondition, "node %x means node %x, this is node %x", r.NodeId, r.To, c.NodeID)
	}
	c.Members.Learn(r.Members)
	return &placementpb.IntroduceResponse{
		Members:     c.Members.ifChanged(),
		Other:       c.KnowsOther(r.NodeId, r.Incarnation),
		Incarnation: c.incarnation, TakesPart: s.admitted.isOpen(), Replicas: uint32(c.founding.replicas()),
	}, nil
}

// isOther says that a node had another data directory when it was put on record. The record is
// that of this node's own data: no other node's word changes it.
func (p *peering) isOther(node uint64, incarnation []byte) bool {
	return p.core.Placement.Nodes().IsOther(node, incarnation)
}

// onRecord says that this node's own data shows that it has taken part in the cluster.
func (p *peering) onRecord() bool {
	c := p.core
	return bytes.Equal(c.Placement.Nodes().Get(c.NodeID).GetIncarnation(), c.incarnation)
}

// checkReplicas returns a ReplicasError if a node says that it has another --replicas.
func (p *peering) checkReplicas(node uint64, resp *placementpb.IntroduceResponse) error {
	if here, there := p.core.founding.replicas(), int(resp.Replicas); here != 0 && there != 0 && there != here {
		return ReplicasError{NodeID: node, Here: here, There: there}
	}
	return nil
}

// Who opens a stream to another node says in its metadata who it is.
const (
	callerNode        = "hawser-node"
	callerIncarnation = "hawser-incarnation-bin"
)

// greet opens a stream to another node. First that is asked who it is: if it takes part with
// another data directory than the one on record, this node ends.
func (p *peering) greet(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	c := p.core
	wait := slices.Contains(opts, grpc.WaitForReady(true))
	if node, ok := p.transport.NodeOf(conn); ok {
		resp, err := p.ask(ctx, node, wait)
		if err != nil {
			return nil, err
		}
		if p.isOther(node, resp.Incarnation) {
			if resp.TakesPart {
				p.n.fail(MadeAnewError{node})
			}
			return nil, errOtherDirectory(node)
		}
		if err := p.checkReplicas(node, resp); err != nil {
			return nil, status.Error(codes.FailedPrecondition, err.Error())
		}
	}
	return open(metadata.AppendToOutgoingContext(ctx, callerNode, placementpb.NodeID(c.NodeID).String(), callerIncarnation, string(c.incarnation)),
		desc, conn, method, opts...)
}

// greeted refuses the streams of a node that was removed, or has another data directory than before.
func (p *peering) greeted(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	md, _ := metadata.FromIncomingContext(s.Context())
	if names, incarnations := md.Get(callerNode), md.Get(callerIncarnation); len(names) == 1 && len(incarnations) == 1 {
		switch node, err := strconv.ParseUint(names[0], 16, 64); {
		case err != nil:
		case p.core.Members.List().Removed(node):
			return status.Error(codes.FailedPrecondition, RemovedError{node}.Error())
		case p.isOther(node, []byte(incarnations[0])):
			return errOtherDirectory(node)
		}
	}
	return handler(srv, s)
}

func errOtherDirectory(node uint64) error {
	return status.Errorf(codes.FailedPrecondition, "node %x has a different data directory than before", node)
}

// ask asks a node who it is, and whether it knows this one.
func (p *peering) ask(ctx context.Context, node uint64, wait bool) (*placementpb.IntroduceResponse, error) {
	c := p.core
	conn, err := p.conn(node)
	if err != nil {
		return nil, err
	}
	resp, err := placementpb.NewNodesClient(conn).Introduce(ctx, &placementpb.IntroduceRequest{
		ClusterId: c.ClusterID, NodeId: c.NodeID, Incarnation: c.incarnation, To: node, Members: c.Members.ifChanged(),
	}, grpc.WaitForReady(wait))
	c.Members.Learn(resp.GetMembers())
	return resp, err
}

// admit opens the gate if this node may take part, and returns when it may talk to the
// sequencer.
//
// Once the members have changed, the founders may be gone, so there is no fixed quorum to ask.
// A node whose data directory is on record then takes part at once, and each peer checks it on
// connection. Any other node waits for its registration (Node.join), so that two empty disks
// never vote under one id.
func (p *peering) admit(ctx context.Context) error {
	c := p.core
	if c.Members.List().Generation() == 0 {
		if err := p.introduce(ctx); err != nil {
			return err
		}
	}
	if err := c.Members.Excluded(); err != nil {
		return err
	}
	if list := c.Members.List(); list.Generation() == 0 || bytes.Equal(list.Get(c.NodeID).GetIncarnation(), c.incarnation) {
		p.admitted.open()
	}
	return nil
}

// introduce returns when this node may take part. Errors are BootstrappedError, MadeAnewError,
// ReplicasError, and the end of ctx.
func (p *peering) introduce(ctx context.Context) error {
	c := p.core
	if p.isOther(c.NodeID, c.incarnation) {
		return BootstrappedError{c.NodeID}
	}
	// What is on record, a majority of the meta group's voters knows. This node, if it is
	// one of them, was perhaps one of that majority. To ask more of them would keep a new
	// cluster waiting for nodes that it does not need.
	others := slices.Clone(c.founding.metaVoters())
	needed := len(others)/2 + 1
	if at := slices.Index(others, c.NodeID); at >= 0 {
		others = slices.Delete(others, at, at+1)
		needed--
	}
	// But two that have both lost their disks do not know each other. So a node that is not on
	// record listens to all that can be reached.
	untried := len(others)
	if p.onRecord() {
		untried = 0
	}
	if len(others) == 0 {
		return nil
	}
	c.log.Info("waiting for peers to verify this member's identity", zap.Int("needed", needed))
	ctx, cancel := context.WithCancel(ctx)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	tried, answers := make(chan struct{}, len(others)), make(chan error, len(others))
	for _, node := range others {
		asking.Go(func() {
			if err := p.introduceTo(ctx, node, func() { tried <- struct{}{} }); ctx.Err() == nil {
				answers <- err
			}
		})
	}
	patience := time.After(p.n.cfg.ElectionTimeout)
	for needed > 0 || untried > 0 {
		select {
		case err := <-answers:
			if err != nil {
				return err
			}
			needed--
		case <-tried:
			untried--
		case <-c.Members.changed:
			return nil
		case <-patience: // some node neither answers nor refuses a connection
			untried = 0
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// introduceTo asks a node until it answers for the cluster that this node knows, and returns
// nil if this node may take part as far as the other knows. tried is called once, when the
// node was asked for the first time, and could not be reached or has nothing against it.
func (p *peering) introduceTo(ctx context.Context, node uint64, tried func()) error {
	c := p.core
	again := time.NewTicker(askAgainAfter)
	defer again.Stop()
	var failing episode
	said := false
	for first := true; ; first = false {
		resp, err := p.ask(ctx, node, !first)
		other := err == nil && p.isOther(node, resp.Incarnation)
		switch {
		case err == nil && resp.Other:
			return BootstrappedError{c.NodeID}
		case other && resp.TakesPart:
			return MadeAnewError{node}
		case err == nil:
			if err = p.checkReplicas(node, resp); err != nil && resp.TakesPart && !p.onRecord() {
				return fmt.Errorf("%w; if this node has never served, start it with the cluster's value and an empty --data-dir", err)
			}
		}
		if first {
			tried()
		}
		if err == nil && !other {
			return nil
		}
		if !first && failing.begins(err) && ctx.Err() == nil {
			c.log.Warn("peer has not accepted this member; retrying", zap.Stringer("node", placementpb.NodeID(node)), zap.Error(err))
		}
		if other && !said {
			said = true
			c.log.Warn("peer has lost its data and was rejected; waiting for another peer", zap.Stringer("node", placementpb.NodeID(node)))
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
