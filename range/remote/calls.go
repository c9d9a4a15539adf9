package remote

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// The calls in this file wait for a replica. Each has a Start form that does not block, which the
// simulation drives; the gRPC handler waits around it. A Start method either returns an error or
// calls done once, inline or on the replica's worker.

// wait blocks until a call has its answer, or its caller leaves.
func wait[In, Out any](ctx context.Context, start func(In, func(Out)) error, m In) (out Out, err error) {
	if err := ctx.Err(); err != nil {
		return out, status.FromContextError(err).Err()
	}
	answered := make(chan Out, 1)
	if err := start(m, func(out Out) { answered <- out }); err != nil {
		return out, err
	}
	select {
	case out = <-answered:
		return out, nil
	case <-ctx.Done():
		return out, status.FromContextError(ctx.Err()).Err()
	}
}

// StartLatch takes a latch.
func (s *Server) StartLatch(m *rangepb.LatchRequest, done func(*rangepb.LatchResponse)) error {
	if err := s.check(m.GetClusterId(), m.GetRangeId()); err != nil {
		return err
	}
	spans, err := rangewire.AccessesOf(m.GetSpans())
	if err != nil {
		return malformed(err)
	}
	owner, err := ownerOf(m.GetOwner())
	if err != nil {
		return err
	}
	s.cfg.Ranges.Latch(m.GetRangeId(), m.GetEpoch(), owner, spans, func(a rangepb.LatchAnswer) {
		if a.Err != nil {
			done(&rangepb.LatchResponse{Failure: rangewire.FailureOf(m.GetRangeId(), a.Err)})
			return
		}
		done(&rangepb.LatchResponse{Term: a.Term, Session: a.Session, Epoch: a.Epoch, Resolved: a.Resolved})
	})
	return nil
}

// AbandonLatch gives back a latch whose caller has left before the answer.
func (s *Server) AbandonLatch(m *rangepb.LatchRequest) {
	s.cfg.Ranges.Unlatch(m.GetRangeId(), rangewire.TxnIDOf(m.GetOwner()))
}

// StartAwait waits for a replica to resolve a revision.
func (s *Server) StartAwait(m *rangepb.AwaitRequest, done func(*rangepb.AwaitResponse)) error {
	id := m.GetRangeId()
	if err := s.check(m.GetClusterId(), id); err != nil {
		return err
	}
	if m.GetRevision() < 0 {
		return status.Errorf(codes.InvalidArgument, "wait for revision %d", m.GetRevision())
	}
	answer := func(err error) { done(&rangepb.AwaitResponse{Failure: rangewire.FailureOf(id, err)}) }
	if err := s.checkInstalled(id); err != nil {
		answer(err)
		return nil
	}
	s.cfg.Ranges.Await(id, m.GetEpoch(), m.GetRevision(), answer)
	return nil
}

// checkInstalled returns an error if a range has no data here. The data may be minutes away, so
// the caller should ask another replica.
func (s *Server) checkInstalled(rangeID uint64) error {
	if _, ok := s.cfg.Ranges.Resolved(rangeID); ok {
		return nil
	}
	// Check tells damage from absence. Its empty piece is stale if the replica has begun just now.
	err := s.cfg.Ranges.Check([]rangepb.Piece{{RangeID: rangeID}})
	if _, ok := s.cfg.Ranges.Resolved(rangeID); ok {
		return nil
	}
	return err
}

// Await waits for a replica to resolve a revision.
func (s *Server) Await(ctx context.Context, m *rangepb.AwaitRequest) (*rangepb.AwaitResponse, error) {
	return wait(ctx, s.StartAwait, m)
}

// StartTransfer has the replica here, if it leads a range, hand it over.
func (s *Server) StartTransfer(m *rangepb.TransferLeaderRequest, done func(*rangepb.TransferLeaderResponse)) error {
	if err := s.check(m.GetClusterId(), m.GetRangeId()); err != nil {
		return err
	}
	if m.GetNodeId() == 0 {
		return status.Error(codes.InvalidArgument, "nobody is named to lead the range")
	}
	s.cfg.Transfer(m.GetRangeId(), m.GetNodeId(), func(err error) {
		done(&rangepb.TransferLeaderResponse{Failure: rangewire.FailureOf(m.GetRangeId(), err)})
	})
	return nil
}

// TransferLeader has the replica here, if it leads a range, hand it over.
func (s *Server) TransferLeader(ctx context.Context, m *rangepb.TransferLeaderRequest) (*rangepb.TransferLeaderResponse, error) {
	return wait(ctx, s.StartTransfer, m)
}

// StartDeposit gives a deposit to its range.
func (s *Server) StartDeposit(m *rangepb.DepositRequest, done func(*rangepb.DepositResponse)) error {
	if err := s.check(m.GetClusterId(), m.GetRangeId()); err != nil {
		return err
	}
	s.cfg.Deposit(m, func(err error) {
		answer := &rangepb.DepositResponse{LinkFull: errors.Is(err, deposit.ErrLinkFull)}
		if err != nil {
			answer.Failure = "deposit failed: " + err.Error()
		}
		done(answer)
	})
	return nil
}

// Deposit gives a deposit to its range. It goes on if the caller leaves.
func (s *Server) Deposit(ctx context.Context, m *rangepb.DepositRequest) (*rangepb.DepositResponse, error) {
	return wait(ctx, s.StartDeposit, m)
}
