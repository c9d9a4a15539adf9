package node

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	rangeremote "github.com/hawser-kv/hawser/range/remote"
)

// This file carries the introductions of Admission over gRPC.

// Introduce implements placementpb.NodesServer.
func (s peerServer) Introduce(_ context.Context, r *placementpb.IntroduceRequest) (*placementpb.IntroduceResponse, error) {
	return s.core.Admission.Answer(r)
}

// admit keeps other nodes from all services but Nodes and Joins until this one takes part, and then
// passes a standalone proxy through the gate.
func (s peerServer) admit(ctx context.Context, method string) error {
	open := isOf(&placementpb.Nodes_ServiceDesc, method) || isOf(&placementpb.Joins_ServiceDesc, method) || method == placementpb.Availability_Outages_FullMethodName
	if !open && !background.WaitFor(ctx, s.core.Admission.WhenAdmitted()) {
		return status.FromContextError(ctx.Err()).Err()
	}
	return s.gate.admit(ctx, method)
}

// isOf reports whether a method belongs to a service.
func isOf(service *grpc.ServiceDesc, method string) bool {
	return strings.HasPrefix(method, "/"+service.ServiceName+"/")
}

// Who opens a stream to another node says in its metadata who it is.
const (
	callerNode        = "hawser-node"
	callerIncarnation = "hawser-incarnation-bin"
)

// callerOf returns the ID of the node that has opened a stream, or the host of a standalone proxy.
func callerOf(ctx context.Context) string {
	if names := metadata.ValueFromIncomingContext(ctx, callerNode); len(names) == 1 {
		return validText(names[0])
	}
	caller, _ := peer.FromContext(ctx)
	host, _, _ := net.SplitHostPort(caller.Addr.String())
	return cmp.Or(host, caller.Addr.Network())
}

// subscriberOf returns who has opened a stream of feeds. Only a member has an incarnation.
func subscriberOf(ctx context.Context) rangeremote.Subscriber {
	return rangeremote.Subscriber{Name: callerOf(ctx), Member: len(metadata.ValueFromIncomingContext(ctx, callerIncarnation)) > 0}
}

// greet opens a stream to another node. First that is asked who it is: if it takes part with
// another data directory than the one on record, this node ends.
func (p *peering) greet(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	c := p.core
	if node, ok := p.transport.NodeOf(conn); ok {
		if err := p.introduceTo(ctx, node, slices.Contains(opts, grpc.WaitForReady(true))); err != nil {
			if _, isStatus := status.FromError(err); !isStatus {
				err = status.Error(codes.FailedPrecondition, err.Error())
			}
			return nil, err
		}
	}
	return open(metadata.AppendToOutgoingContext(ctx, callerNode, placementpb.NodeID(c.NodeID).String(), callerIncarnation, string(c.incarnation)),
		desc, conn, method, opts...)
}

// checkCaller refuses the streams of a node that was removed, or has another data directory than before.
func (s peerServer) checkCaller(ctx context.Context) error {
	md, _ := metadata.FromIncomingContext(ctx)
	if names, incarnations := md.Get(callerNode), md.Get(callerIncarnation); len(names) == 1 && len(incarnations) == 1 {
		if node, err := strconv.ParseUint(names[0], 16, 64); err == nil {
			if err := s.core.Admission.CheckCaller(node, []byte(incarnations[0])); err != nil {
				return status.Error(codes.FailedPrecondition, err.Error())
			}
		}
	}
	return nil
}

// introduceTo introduces this node to another, and returns nil if the two may talk.
func (p *peering) introduceTo(ctx context.Context, node uint64, wait bool) error {
	a := p.core.Admission
	resp, err := p.carry(ctx, a.Introduction(node), wait)
	if err != nil {
		a.Unreachable(node)
		return err
	}
	if err = a.Take(node, resp); err != nil && wait && hearsSequencer(p.core.Frontend) {
		return p.introduceTo(ctx, node, false) // A second cluster must hear that this one has a quorum.
	}
	return err
}

// carry sends an introduction to the node that it names.
func (p *peering) carry(ctx context.Context, r *placementpb.IntroduceRequest, wait bool) (*placementpb.IntroduceResponse, error) {
	conn, err := p.Conn(r.To)
	if err != nil {
		return nil, err
	}
	return sendIntroduction(ctx, conn, r, wait)
}

// sendIntroduction claims no quorum if it may wait for a connection, because the quorum could be long gone by then.
func sendIntroduction(ctx context.Context, conn grpc.ClientConnInterface, r *placementpb.IntroduceRequest, wait bool) (*placementpb.IntroduceResponse, error) {
	r.HasQuorum = r.HasQuorum && !wait
	return placementpb.NewNodesClient(conn).Introduce(ctx, r, grpc.WaitForReady(wait))
}

// carrier implements membership.Carrier.
func (p *peering) carrier(t *background.Task, r *placementpb.IntroduceRequest, wait bool, timeout time.Duration) (*placementpb.IntroduceResponse, error) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	return p.carry(ctx, r, wait)
}

// introduce returns when this node may talk to the sequencer. Errors are those of
// Members.Excluded, and the end of ctx.
func (p *peering) introduce(ctx context.Context) error {
	c, g := p.core, background.NewGroup(background.System{})
	defer g.Wait()
	defer g.Stop()
	c.Admission.Start(g, p.carrier)
	c.Admission.StartCanvass(p.n.tasks, p.carrier)
	select {
	case <-c.Admission.WhenReady():
	case <-c.Members.WhenExcluded().Done():
	case <-ctx.Done():
		return ctx.Err()
	}
	return c.Members.Excluded()
}
