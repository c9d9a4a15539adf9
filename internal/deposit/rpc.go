package deposit

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file receives the deposits that coordinators send to the leaders of ranges.

// Server gives deposits to the replicas of this node.
type Server struct {
	rangepb.UnimplementedDepositsServer
	ClusterID uint64
	// Post puts an item into the inbox of a range, or refuses it.
	Post func(rangeID uint64, item *Request)
}

// Start is Deposit without blocking. It either returns an error or calls done once.
func (s *Server) Start(m *rangepb.DepositRequest, done func(*rangepb.DepositResponse)) error {
	if m.GetClusterId() != s.ClusterID {
		return status.Errorf(codes.FailedPrecondition, "request of cluster %x, this node is of %x", m.GetClusterId(), s.ClusterID)
	}
	if m.GetRangeId() == 0 {
		return status.Error(codes.InvalidArgument, "request names no range")
	}
	s.Submit(m, func(err error) {
		answer := &rangepb.DepositResponse{LinkFull: errors.Is(err, ErrLinkFull)}
		if err != nil {
			answer.Failure = "deposit failed: " + err.Error()
		}
		done(answer)
	})
	return nil
}

// Submit gives a deposit to its range without checking the sender. done is Request.Done.
func (s *Server) Submit(m *rangepb.DepositRequest, done func(error)) {
	s.Post(m.RangeId, &Request{
		Owner: Owner{Node: m.OwnerNode, Session: m.OwnerSession, Number: m.OwnerNumber},
		Term:  m.Term, Session: m.Session, Effects: m.Effects, Done: done,
	})
}

// Deposit implements rangepb.DepositsServer. The deposit goes on if the caller leaves.
func (s *Server) Deposit(ctx context.Context, m *rangepb.DepositRequest) (*rangepb.DepositResponse, error) {
	answered := make(chan *rangepb.DepositResponse, 1)
	if err := s.Start(m, func(answer *rangepb.DepositResponse) { answered <- answer }); err != nil {
		return nil, err
	}
	select {
	case answer := <-answered:
		return answer, nil
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
}
