package proxy

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

// memberErrors are etcd's errors for the sequencer's refusals. etcd sends "not enough started
// members" without a code (etcd/E3).
var memberErrors = map[placementpb.RefusalReason]error{
	placementpb.RefusalReason_REFUSAL_REASON_INVALID:            rpctypes.ErrGRPCMemberBadURLs,
	placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_NODE:       rpctypes.ErrGRPCMemberNotFound,
	placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE:       rpctypes.ErrGRPCMemberNotFound,
	placementpb.RefusalReason_REFUSAL_REASON_MEMBER_EXISTS:      rpctypes.ErrGRPCMemberExist,
	placementpb.RefusalReason_REFUSAL_REASON_PEER_URL_EXISTS:    rpctypes.ErrGRPCPeerURLExist,
	placementpb.RefusalReason_REFUSAL_REASON_TOO_MANY_LEARNERS:  rpctypes.ErrGRPCTooManyLearners,
	placementpb.RefusalReason_REFUSAL_REASON_NOT_LEARNER:        rpctypes.ErrGRPCMemberNotLearner,
	placementpb.RefusalReason_REFUSAL_REASON_LEARNER_NOT_READY:  rpctypes.ErrGRPCLearnerNotReady,
	placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY:          rpctypes.ErrGRPCUnhealthy,
	placementpb.RefusalReason_REFUSAL_REASON_NOT_ENOUGH_STARTED: status.Error(codes.Unknown, rpctypes.ErrorDesc(rpctypes.ErrGRPCMemberNotEnoughStarted)),
	placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT:       router.ErrStalePermit,
}

const (
	// memberPoll is the pause before a request whose change is pending is repeated.
	memberPoll = 25 * time.Millisecond
	// maxPeerURLBytes bounds the peer URLs of one member, which every node stores and dials.
	maxPeerURLBytes = 4 << 10
)

// MemberAdd adds a member with a random id (etcd/M1).
func (s *clusterServer) MemberAdd(ctx context.Context, r *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	urls, err := peerURLs(r.PeerURLs)
	if err != nil {
		return nil, err
	}
	// The id fits a positive int64, which some clients parse.
	request := &placementpb.MemberRequest{Action: placementpb.MemberRequest_ACTION_ADD, NodeId: 1 + rand.Uint64N(1<<63-1), PeerUrls: urls}
	if r.IsLearner {
		request.Action = placementpb.MemberRequest_ACTION_ADD_LEARNER
	}
	members, err := s.change(ctx, request)
	if err != nil {
		return nil, err
	}
	return &pb.MemberAddResponse{
		Header: s.header(), Member: &pb.Member{ID: request.NodeId, PeerURLs: urls, IsLearner: r.IsLearner}, Members: members,
	}, nil
}

// MemberRemove returns when the member has no replica left, so that its disk may be wiped
// (etcd/M2). The removal continues if the caller leaves.
func (s *clusterServer) MemberRemove(ctx context.Context, r *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	members, err := s.change(ctx, &placementpb.MemberRequest{Action: placementpb.MemberRequest_ACTION_REMOVE, NodeId: r.ID})
	if err != nil {
		return nil, err
	}
	return &pb.MemberRemoveResponse{Header: s.header(), Members: members}, nil
}

// MemberUpdate replaces the peer URLs of a member (etcd/M2).
func (s *clusterServer) MemberUpdate(ctx context.Context, r *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	urls, err := peerURLs(r.PeerURLs)
	if err != nil {
		return nil, err
	}
	members, err := s.change(ctx, &placementpb.MemberRequest{Action: placementpb.MemberRequest_ACTION_UPDATE, NodeId: r.ID, PeerUrls: urls})
	if err != nil {
		return nil, err
	}
	return &pb.MemberUpdateResponse{Header: s.header(), Members: members}, nil
}

// MemberPromote returns when the learner has all the votes that are due to it (etcd/M3).
func (s *clusterServer) MemberPromote(ctx context.Context, r *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	members, err := s.change(ctx, &placementpb.MemberRequest{Action: placementpb.MemberRequest_ACTION_PROMOTE, NodeId: r.ID})
	if err != nil {
		s.Metrics.failedPromotions.WithLabelValues(promotionFailure(err)).Inc()
		return nil, err
	}
	s.Metrics.promotions.Inc()
	return &pb.MemberPromoteResponse{Header: s.header(), Members: members}, nil
}

// promotionFailure returns a metric label from a fixed set: etcd's reason, or else the gRPC code.
func promotionFailure(err error) string {
	switch {
	case errors.Is(err, rpctypes.ErrGRPCMemberNotFound):
		return "membership: ID not found"
	case errors.Is(err, rpctypes.ErrGRPCMemberNotLearner):
		return "membership: can only promote a learner member"
	case errors.Is(err, rpctypes.ErrGRPCLearnerNotReady):
		return rpctypes.ErrorDesc(err)
	}
	return status.Code(err).String()
}

// peerURLs validates and sorts URLs as etcd does.
func peerURLs(texts []string) ([]string, error) {
	if len(strings.Join(texts, ",")) >= maxPeerURLBytes {
		return nil, rpctypes.ErrGRPCMemberBadURLs
	}
	urls, err := types.NewURLs(texts)
	if err != nil {
		return nil, rpctypes.ErrGRPCMemberBadURLs
	}
	return urls.StringSlice(), nil
}

// change repeats a request until its change is complete, and returns the members after it.
func (s *clusterServer) change(ctx context.Context, r *placementpb.MemberRequest) ([]*pb.Member, error) {
	began, patience := time.Now(), s.learnerPatience(ctx)
	for pending := false; ; {
		result, err := s.ask(ctx, r, pending)
		if err != nil {
			return nil, err
		}
		// These refusals say that the change which this call has waited for is complete.
		complete := pending && (r.Action == placementpb.MemberRequest_ACTION_REMOVE && result.Reason == placementpb.RefusalReason_REFUSAL_REASON_REMOVED_NODE ||
			r.Action == placementpb.MemberRequest_ACTION_PROMOTE && result.Reason == placementpb.RefusalReason_REFUSAL_REASON_NOT_LEARNER)
		switch {
		case isCatchingUp(result, r.NodeId) && time.Since(began) < patience:
		case result.Refused && !complete:
			return nil, etcdMemberError(result)
		case !result.Pending:
			return etcdMembers(result.Nodes), nil
		case r.Action == placementpb.MemberRequest_ACTION_PROMOTE && time.Since(began) > s.RequestTimeout:
			return nil, rpctypes.ErrGRPCLearnerNotReady
		}
		pending = result.Pending
		if !background.Sleep(ctx, memberPoll) {
			return nil, ToGRPC(ctx.Err())
		}
	}
}

// isCatchingUp reports whether a promotion was refused for a learner that has started.
func isCatchingUp(result *placementpb.MemberResult, learner uint64) bool {
	return result.Reason == placementpb.RefusalReason_REFUSAL_REASON_LEARNER_NOT_READY && result.Nodes.Get(learner).Started()
}

// learnerPatience is how long a promotion waits for a learner to catch up. etcd's learner can be
// promoted as soon as it serves, but ours gets its replicas only after it has started. The wait
// ends well before the caller's deadline, because tools retry on etcd's refusal.
func (s *clusterServer) learnerPatience(ctx context.Context) time.Duration {
	patience := s.RequestTimeout / 3
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/2)
	}
	return patience
}

// ask sends a request once, for root (etcd/M6). A pending removal is only being awaited, so the caller is not
// authenticated again: the removal itself replaces the secret that signed the caller's token.
func (s *clusterServer) ask(ctx context.Context, r *placementpb.MemberRequest, pending bool) (result *placementpb.MemberResult, err error) {
	send := func(permit uint64) (err error) {
		asking, cancel := context.WithTimeout(ctx, s.RequestTimeout)
		defer cancel()
		r.Permit = permit
		if result, err = s.Members.Change(asking, r); err == nil && result.Reason == placementpb.RefusalReason_REFUSAL_REASON_STALE_PERMIT {
			return router.ErrStalePermit
		}
		return err
	}
	if pending && r.Action == placementpb.MemberRequest_ACTION_REMOVE {
		err = send(placementpb.Unchecked)
	} else {
		err = adminAccess{s.Guard}.AsRoot(ctx, send)
	}
	return result, ToGRPC(err)
}

// etcdMemberError is memberError without the explanation, because etcd's clients match the whole text.
func etcdMemberError(result *placementpb.MemberResult) error {
	if result.Reason == placementpb.RefusalReason_REFUSAL_REASON_UNHEALTHY {
		return rpctypes.ErrGRPCUnhealthy
	}
	return memberError(result)
}

func memberError(result *placementpb.MemberResult) error {
	if result.Message != "" { // about a range, which etcd has no error for
		return status.Errorf(codes.Unavailable, "%s: %s", rpctypes.ErrorDesc(rpctypes.ErrGRPCUnhealthy), result.Message)
	}
	if err := memberErrors[result.Reason]; err != nil {
		return ToGRPC(err)
	}
	return errTooManyRequests
}

func etcdMembers(l *placementpb.NodeList) []*pb.Member {
	out := make([]*pb.Member, len(l.GetNodes()))
	for i, n := range l.GetNodes() {
		out[i] = &pb.Member{ID: n.NodeId, Name: n.Name, PeerURLs: n.PeerUrls, ClientURLs: n.ClientUrls, IsLearner: n.Role.IsLearner()}
	}
	return out
}

// header has no revision (etcd/X5).
func (s *clusterServer) header() *pb.ResponseHeader {
	h := &pb.ResponseHeader{}
	s.SignHeader(h)
	return h
}

// learnerServes reports whether a learner answers a call (etcd/X4). request is nil for a stream.
func learnerServes(method string, request any) bool {
	switch r := request.(type) {
	case *pb.StatusRequest:
		return true
	case *pb.RangeRequest:
		return r.Serializable
	}
	// The admin service is not etcd's, and shows how far the learner has come.
	return method == pb.Maintenance_Snapshot_FullMethodName || strings.HasPrefix(method, "/"+adminpb.Admin_ServiceDesc.ServiceName+"/") ||
		strings.HasPrefix(method, "/"+adminpb.Quotas_ServiceDesc.ServiceName+"/") || strings.HasPrefix(method, "/"+adminpb.Follow_ServiceDesc.ServiceName+"/") ||
		method == adminpb.Preflight_CheckFollowing_FullMethodName || method == adminpb.Holds_Hold_FullMethodName ||
		method == adminpb.Events_ListEvents_FullMethodName
}
