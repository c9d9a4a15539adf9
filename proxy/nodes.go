package proxy

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// answerTimeout is how long the other nodes are waited for if the caller names no end.
const answerTimeout = 2 * time.Second

// loads asks all nodes how busy they are. One that hangs is waited for half of the time that
// the caller has.
func (s *adminServer) loads(ctx context.Context) map[uint64]*placementpb.NodeLoad {
	if s.nodeLoads == nil {
		return nil
	}
	ctx, cancel := halfDeadline(ctx)
	defer cancel()
	return s.nodeLoads(ctx)
}

// ListNodes returns the nodes of the cluster. It asks no sequencer: it is for finding out
// why there is none, too.
func (s *adminServer) ListNodes(ctx context.Context, _ *adminpb.ListNodesRequest) (*adminpb.ListNodesResponse, error) {
	if _, err := s.guard.admin(ctx); err != nil {
		return nil, toGRPC(err)
	}
	members, err := s.members.Members(ctx, false)
	if err != nil {
		return nil, toGRPC(err)
	}
	replicas := make(map[uint64]uint64)
	if d := s.router.Directory(); d != nil {
		for _, r := range d.All() {
			for _, replica := range r.Replicas {
				replicas[replica.NodeId]++
			}
		}
	}
	loads := s.loads(ctx)
	resp := &adminpb.ListNodesResponse{}
	for _, m := range members {
		info := &adminpb.NodeInfo{
			NodeId: m.ID, Name: m.Name, PeerUrls: m.PeerURLs, ClientUrls: m.ClientURLs, Version: m.Version,
			Replicas: replicas[m.ID],
		}
		if n := s.nodeList().Get(m.ID); n != nil {
			info.Zone, info.Role, info.Draining = n.Zone, roleWord(n.Role), n.Draining
		}
		if load := loads[m.ID]; load != nil {
			info.Alive, info.Leaders, info.DiskUsed, info.DiskFree = true, uint64(len(load.Leads)), load.DiskUsed, load.DiskFree
		}
		resp.Nodes = append(resp.Nodes, info)
	}
	return resp, nil
}

// TransferLeader has a node lead a range.
func (s *adminServer) TransferLeader(ctx context.Context, r *adminpb.TransferLeaderRequest) (*adminpb.TransferLeaderResponse, error) {
	if _, err := s.guard.admin(ctx); err != nil {
		return nil, toGRPC(err)
	}
	if s.transferLeader == nil {
		return nil, status.Error(codes.Unimplemented, "hawser: this server cannot reach the leaders of ranges")
	}
	d, err := s.directory()
	if err != nil {
		return nil, err
	}
	desc := d.ByID(r.RangeId)
	if desc == nil {
		return nil, unknownRange(r.RangeId)
	}
	if !slices.ContainsFunc(desc.Replicas, func(x *rangepb.Replica) bool { return x.GetNodeId() == r.NodeId }) {
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: node %x has no replica of range %d", r.NodeId, r.RangeId)
	}
	if !desc.HasVoterOn(r.NodeId) {
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: the replica of range %d on node %x is a learner and cannot lead", r.RangeId, r.NodeId)
	}
	if s.loads(ctx)[r.NodeId] == nil {
		return nil, status.Errorf(codes.FailedPrecondition, "hawser: node %x does not answer", r.NodeId)
	}
	err = s.transferLeader(ctx, r.RangeId, r.NodeId)
	var re *rangepb.Error
	switch {
	case err == nil:
		return &adminpb.TransferLeaderResponse{}, nil
	case errors.As(err, &re) && re.Kind == rangepb.NotLeader:
		return nil, status.Errorf(codes.FailedPrecondition,
			"hawser: range %d has no leader; try again", r.RangeId)
	case errors.As(err, &re) && re.Kind == rangepb.Dropped:
		return nil, status.Errorf(codes.FailedPrecondition,
			"hawser: leadership of range %d was not transferred: node %x has not caught up, or timed out; try again", r.RangeId, r.NodeId)
	case ctx.Err() != nil:
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	return nil, toGRPC(err)
}

// addLeaders fills in who leads the ranges, the names of the nodes, and the figures of ranges
// that other nodes hold.
func (s *adminServer) addLeaders(ctx context.Context, resp *adminpb.ListRangesResponse) error {
	members, err := s.members.Members(ctx, false)
	if err != nil {
		return err
	}
	resp.Nodes = make(map[uint64]string, len(members))
	for _, m := range members {
		resp.Nodes[m.ID] = m.Name
	}
	loads := s.loads(ctx)
	leaders := rangeLeaders(loads)
	for _, r := range resp.Ranges {
		r.LeaderNodeId = leaders[r.Desc.RangeId]
	}
	s.addRemoteFigures(ctx, resp.Ranges, loads)
	return nil
}
