// Package remote serves a node's ranges to other nodes (rangepb.Ranges over gRPC). It
// turns messages into the calls that a proxy on the same node makes of range/host, and
// the answers back.
//
// A peer is not trusted to be right: whatever it names is checked before a range hears of
// it, what one request may hold or read is bounded, and who does not take its answers
// waits alone. What a range refuses stands in the response; a status says that the
// request was not understood, or that contact was lost.
//
// proxy/remote is the client.
package remote

import (
	"cmp"
	"context"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/capacity/batching"
	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// Ranges are the ranges of this node: a host.Host. The rules are those of the methods of
// the same name there. Safe for concurrent use.
type Ranges interface {
	Write(rangeID, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer))
	Latch(rangeID, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer))
	Unlatch(rangeID uint64, owner *placementpb.TxnID)
	Await(rangeID, epoch uint64, rev int64, done func(error))
	View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error)
	HashEntries(rev, compacted int64, piece rangepb.Piece, window mvcc.HashWindow, limit int, pause func() error) ([]mvcc.HashEntry, []byte, error)
	HalfKey(rangepb.Piece) ([]byte, error)
	LeaseKeys(lease int64, piece rangepb.Piece, limit int) (keys [][]byte, next []byte, err error)
	PrepareSplit(key []byte)
	Nudge(rangeID uint64)
	Wake(rangeID uint64)
	Events(pieces []rangepb.Piece, from mvcc.Place, upTo int64, limit mvcc.EventsLimit, pause func() error) (mvcc.EventsPart, error)
	Replica(rangeID uint64) (span rangepb.Span, resolved int64, err error)
	Previous(key []byte, rev int64) (*mvccpb.KeyValue, error)
	PendingOf(rangeID uint64) ([]mvcc.PendingSpan, error)
	PinVersions(rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error)
	// Check makes the checks of View alone.
	Check(pieces []rangepb.Piece) error
	// Resolved returns what the replica of a range has resolved, if there is one.
	Resolved(rangeID uint64) (rev int64, ok bool)
}

// Bounds of what the requests of other nodes take here.
const (
	// maxChunkBytes bounds the rows of a response, or its events, except that one row and
	// one revision are never cut.
	maxChunkBytes = 1 << 20
	// maxReading bounds the reads under way: each holds up to a chunk.
	maxReading = 256
	// maxHashEntries are in one response, except that one key is never cut.
	maxHashEntries = 64 << 10
	// maxLeaseKeys are in one response.
	maxLeaseKeys = 4096
)

// Config says what a Server works with.
type Config struct {
	// ClusterID of this node; who names another is refused.
	ClusterID uint64
	Ranges    Ranges
	// Transfer has this node's replica hand a range over: host.Leaders.Transfer.
	Transfer func(rangeID, node uint64, done func(error))
	// Deposit is Host.Deposit.
	Deposit func(m *rangepb.DepositRequest, done func(error))
	// Clock times the stages of writes for their senders.
	Clock stages.Clock
	// Pacer gives the senders of answers and feeds their turns.
	Pacer *batching.Pacer
	// FeedBytes bounds the events that wait to be sent in feeds.
	FeedBytes int64
	// Caller names the node or proxy that has opened a stream.
	Caller func(context.Context) Subscriber
}

// Server serves the ranges of a node to others.
type Server struct {
	rangepb.UnimplementedRangesServer
	rangepb.UnimplementedLatchingServer
	rangepb.UnimplementedDepositsServer
	cfg Config
	// reading has room for the reads under way.
	reading chan struct{}
	feeds   feeds
	// delegated is that of AcceptDelegation.
	delegated Delegated

	writeActivity atomic.Uint64
	// pending counts the requests of streams of writes that have no answer yet.
	pending atomic.Int64
}

// NewServer returns a server; Register makes gRPC serve it.
func NewServer(cfg Config) *Server {
	s := &Server{cfg: cfg, reading: make(chan struct{}, maxReading)}
	s.feeds.budget, s.feeds.mu.lists = cfg.FeedBytes, make(map[uint64]*feedList)
	return s
}

// Register registers the services of ranges and deposits.
func (s *Server) Register(r grpc.ServiceRegistrar) {
	rangepb.RegisterRangesServer(r, s)
	rangepb.RegisterLatchingServer(r, s)
	rangepb.RegisterDepositsServer(r, s)
}

// check refuses a request of another cluster, or without a range.
func (s *Server) check(clusterID, rangeID uint64) error {
	if clusterID != s.cfg.ClusterID {
		return status.Errorf(codes.FailedPrecondition, "request of cluster %x, this node is of %x", clusterID, s.cfg.ClusterID)
	}
	if rangeID == 0 {
		return status.Error(codes.InvalidArgument, "request names no range")
	}
	return nil
}

func malformed(err error) error { return status.Error(codes.InvalidArgument, err.Error()) }

func ownerOf(o *rangepb.Owner) (*placementpb.TxnID, error) {
	if o.GetNodeId() == 0 || o.GetNumber() == 0 {
		return nil, status.Error(codes.InvalidArgument, "latch without an owner")
	}
	return rangewire.TxnIDOf(o), nil
}

// Unlatch gives a latch back.
func (s *Server) Unlatch(_ context.Context, m *rangepb.UnlatchRequest) (*rangepb.UnlatchResponse, error) {
	if err := s.check(m.GetClusterId(), m.GetRangeId()); err != nil {
		return nil, err
	}
	owner, err := ownerOf(m.GetOwner())
	if err != nil {
		return nil, err
	}
	s.cfg.Ranges.Unlatch(m.GetRangeId(), owner)
	return &rangepb.UnlatchResponse{}, nil
}

// HalfKey halves a piece.
func (s *Server) HalfKey(ctx context.Context, m *rangepb.HalfKeyRequest) (*rangepb.HalfKeyResponse, error) {
	return readPiece(ctx, s, m, func(piece rangepb.Piece) (*rangepb.HalfKeyResponse, error) {
		key, err := s.cfg.Ranges.HalfKey(piece)
		return &rangepb.HalfKeyResponse{Key: key, Failure: rangewire.FailureOf(piece.RangeID, err)}, nil
	})
}

// LeaseKeys returns keys that are attached to a lease.
func (s *Server) LeaseKeys(ctx context.Context, m *rangepb.LeaseKeysRequest) (*rangepb.LeaseKeysResponse, error) {
	return readPiece(ctx, s, m, func(piece rangepb.Piece) (*rangepb.LeaseKeysResponse, error) {
		keys, next, err := s.cfg.Ranges.LeaseKeys(m.GetLease(), piece, atMost(maxLeaseKeys, m.GetLimit()))
		if err != nil {
			return &rangepb.LeaseKeysResponse{Failure: rangewire.FailureOf(piece.RangeID, err)}, nil
		}
		size := 0
		for i, key := range keys {
			if size += len(key); size > maxChunkBytes && i > 0 {
				return &rangepb.LeaseKeysResponse{Keys: keys[:i], Next: key}, nil
			}
		}
		return &rangepb.LeaseKeysResponse{Keys: keys, Next: next}, nil
	})
}

// atMost returns a bound of this node, or the lower one that a request asks for with a number above 0.
func atMost(bound int, asked uint32) int { return min(bound, cmp.Or(int(asked), bound)) }

// Ping answers at once.
func (s *Server) Ping(context.Context, *rangepb.PingRequest) (*rangepb.PingResponse, error) {
	return &rangepb.PingResponse{}, nil
}

// Prod has a range look after itself.
func (s *Server) Prod(_ context.Context, m *rangepb.ProdRequest) (*rangepb.ProdResponse, error) {
	if err := s.check(m.GetClusterId(), m.GetRangeId()); err != nil {
		return nil, err
	}
	if m.GetNudge() {
		s.cfg.Ranges.Nudge(m.GetRangeId())
	}
	if m.GetWake() {
		s.cfg.Ranges.Wake(m.GetRangeId())
		if _, ok := s.cfg.Ranges.Resolved(m.GetRangeId()); !ok {
			return nil, status.Errorf(codes.NotFound, "range %d has no data on this node: wake another replica", m.GetRangeId())
		}
	}
	if key := m.GetPrepareSplit(); len(key) > 0 {
		s.cfg.Ranges.PrepareSplit(key)
	}
	return &rangepb.ProdResponse{}, nil
}

// Hash returns versions for a hash.
func (s *Server) Hash(ctx context.Context, m *rangepb.HashRequest) (*rangepb.HashResponse, error) {
	return readPiece(ctx, s, m, func(piece rangepb.Piece) (*rangepb.HashResponse, error) {
		if m.GetRevision() <= 0 {
			return nil, status.Errorf(codes.InvalidArgument, "hash at revision %d", m.GetRevision())
		}
		entries, next, err := s.cfg.Ranges.HashEntries(m.GetRevision(), m.GetCompacted(), piece, rangewire.WindowOf(m), maxHashEntries, ctx.Err)
		if err != nil {
			return &rangepb.HashResponse{Failure: rangewire.FailureOf(piece.RangeID, err)}, nil
		}
		out := &rangepb.HashResponse{Next: next}
		for _, e := range entries {
			out.Entries = rangewire.AppendHashEntry(out.Entries, e)
		}
		return out, nil
	})
}

// pieceRequest is a request that reads one piece.
type pieceRequest interface {
	GetClusterId() uint64
	GetPiece() *rangepb.PieceRef
}

// readPiece checks the piece of a request, and calls read once there is room among the reads. If the caller
// has left by the end, the error says so.
func readPiece[Out any](ctx context.Context, s *Server, m pieceRequest, read func(rangepb.Piece) (*Out, error)) (*Out, error) {
	piece, err := s.piece(m.GetClusterId(), m.GetPiece())
	if err != nil {
		return nil, err
	}
	if err := s.beginReading(ctx); err != nil {
		return nil, err
	}
	defer s.endReading()
	out, err := read(piece)
	if ctx.Err() != nil {
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	return out, err
}

func (s *Server) piece(clusterID uint64, ref *rangepb.PieceRef) (rangepb.Piece, error) {
	if err := s.check(clusterID, ref.GetRangeId()); err != nil {
		return rangepb.Piece{}, err
	}
	piece, err := rangewire.PieceOf(ref)
	if err != nil {
		return rangepb.Piece{}, malformed(err)
	}
	return piece, nil
}

// beginReading waits for room among the reads.
func (s *Server) beginReading(ctx context.Context) error {
	select {
	case s.reading <- struct{}{}:
		return nil
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

func (s *Server) endReading() { <-s.reading }
