// Package depositrpc takes a deposit from a transaction's coordinator to the leader of its range.
package depositrpc

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/proto/depositpb"
)

// Server gives deposits to the replicas of this node.
type Server struct {
	depositpb.UnimplementedDepositsServer
	ClusterID uint64
	// Post puts an item into the inbox of a range, or refuses it.
	Post func(rangeID uint64, item *deposit.Request)
}

// Start is Deposit without blocking. It either returns an error or calls done once.
func (s *Server) Start(m *depositpb.DepositRequest, done func(*depositpb.DepositResponse)) error {
	if m.GetClusterId() != s.ClusterID {
		return status.Errorf(codes.FailedPrecondition, "request of cluster %x, this node is of %x", m.GetClusterId(), s.ClusterID)
	}
	if m.GetRangeId() == 0 {
		return status.Error(codes.InvalidArgument, "request names no range")
	}
	s.Submit(m, func(err error) {
		answer := &depositpb.DepositResponse{LinkFull: errors.Is(err, deposit.ErrLinkFull)}
		if err != nil {
			answer.Failure = "deposit failed: " + err.Error()
		}
		done(answer)
	})
	return nil
}

// Submit gives a deposit to its range without checking the sender. done is deposit.Request.Done.
func (s *Server) Submit(m *depositpb.DepositRequest, done func(error)) {
	s.Post(m.RangeId, &deposit.Request{
		Owner: deposit.Owner{Node: m.OwnerNode, Session: m.OwnerSession, Number: m.OwnerNumber},
		Term:  m.Term, Session: m.Session, Effects: m.Effects, Done: done,
	})
}

// Deposit implements depositpb.DepositsServer. The deposit goes on if the caller leaves.
func (s *Server) Deposit(ctx context.Context, m *depositpb.DepositRequest) (*depositpb.DepositResponse, error) {
	answered := make(chan *depositpb.DepositResponse, 1)
	if err := s.Start(m, func(answer *depositpb.DepositResponse) { answered <- answer }); err != nil {
		return nil, err
	}
	select {
	case answer := <-answered:
		return answer, nil
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
}

// Client sends the deposits of one server.
type Client struct {
	ClusterID uint64
	// Leader returns the node that is believed to lead a range, or 0, and whether that is this one.
	Leader func(rangeID uint64) (node uint64, here bool)
	// Local is Server.Submit, or nil on a server without replicas.
	Local func(m *depositpb.DepositRequest, done func(error))
	// Call is remote.Ranges.Call.
	Call func(node uint64, method string, in, out proto.Message, timeout time.Duration, done func(error)) (cancel func())
	// Timeout ends a call that its sender has not cancelled.
	Timeout time.Duration
}

var errNoLeader = errors.New("deposit failed: no leader is known")

// Send asks one node only, since no other leader has the owner's latch. It fills in the cluster's id, and does
// not block.
func (c *Client) Send(m *depositpb.DepositRequest, done func(error)) (cancel func()) {
	node, here := c.Leader(m.RangeId)
	switch {
	case here && c.Local != nil:
		c.Local(m, done)
		return func() {}
	case here || node == 0:
		done(errNoLeader)
		return func() {}
	}
	m.ClusterId = c.ClusterID
	answer := &depositpb.DepositResponse{}
	return c.Call(node, depositpb.Deposits_Deposit_FullMethodName, m, answer, c.Timeout, func(err error) {
		switch {
		case err != nil:
		case answer.LinkFull:
			err = deposit.ErrLinkFull
		case answer.Failure != "":
			err = errors.New(answer.Failure)
		}
		done(err)
	})
}
