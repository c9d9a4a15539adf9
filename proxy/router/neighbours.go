package router

import (
	"time"

	"math"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Newest as the revision of a view means: what the replicas have applied.
const Newest = math.MaxInt64

// Ranges is what the router needs of the ranges: those of any node. Every
// method may be called by many goroutines. A done
// callback is called exactly once, inline or later, on any goroutine; it never
// blocks and never calls back into Ranges while a lock is held.
type Ranges interface {
	// Write gives a write to the leader of a range. All spans of req lie in it. The
	// error of the answer is a *rangepb.Error, or one of the evaluation (mvcc), which
	// counts as NoEffect. withdraw reports that the caller has left: a write that
	// is still on its way out of this node then fails and is never sent.
	Write(rangeID, epoch uint64, req *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) (withdraw func())
	// Latch takes latches on the spans for the owner, all at once, when nothing
	// in the leader's queue or uncommitted log touches them (R7). An error
	// means that no latch is held.
	Latch(rangeID, epoch uint64, owner *placementpb.TxnID, spans []mvcc.Access, done func(rangepb.LatchAnswer))
	// Unlatch gives the owner's latch back, or withdraws the request for it. The
	// caller has sent no commit of this owner, or the sequencer (S) has refused it.
	Unlatch(rangeID uint64, owner *placementpb.TxnID)
	// Await calls done when the replica at hand has resolved rev under an epoch
	// at or above the named one; with an error of kind Stale when it no longer
	// can. Inline when it already has.
	Await(rangeID, epoch uint64, rev int64, done func(error))
	// View opens a view at rev (or Newest) over the pieces. For each piece, in
	// one engine view: the replica's epoch is at or above the named one, the
	// piece lies in its span, it has resolved Piece.Resolve, and rev is not
	// forgotten (R5). Otherwise *rangepb.Error or mvcc.ErrCompacted. Only keys of
	// the pieces may be read through it.
	View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error)
	// Prefetch asks at once for the single keys among the spans that a view has on other nodes. headsOnly
	// promises that the reader looks at no value.
	Prefetch(v mvcc.OpenView, spans []mvcc.Access, headsOnly bool)
	// HashVersions gives h the versions of the pieces that may count in the hash at
	// rev, under the same conditions and with the same errors as View, and with
	// h.Pause's.
	HashVersions(rev, compacted int64, pieces []rangepb.Piece, h *mvcc.Hasher) error
	// HalfKey returns a key that halves the piece by size, nil if fewer than two
	// keys live in it, under the same checks as View. It may be about exact; its
	// cost is bounded.
	HalfKey(rangepb.Piece) ([]byte, error)
	// LeaseKeys returns keys of the piece that are attached to a lease in the newest
	// state, ascending, under the same checks as View. A limit above 0 bounds the work:
	// next is where to go on, nil if that were all.
	LeaseKeys(lease int64, piece rangepb.Piece, limit int) (keys [][]byte, next []byte, err error)
	// PrepareSplit does beforehand what a split at the key would have to read for
	// when it is applied, where all wait. It may take its time, and fail: then it
	// is done at the split.
	PrepareSplit(key []byte)
	// Nudge says that a reader waits too long for the range: a leader with
	// nothing outstanding registers again, a group without one elects (R5).
	Nudge(rangeID uint64)
}

// Peers says where ranges are, and delegates requests to other nodes. The rules for done and
// withdraw are those of Ranges.Write.
type Peers interface {
	// CommonLeader returns the node that is believed to lead all of the ranges, or 0. here says
	// that it is this node.
	CommonLeader(rangeIDs []uint64) (node uint64, here bool)
	// LeadsAll reports whether this node is known to lead all of the ranges now. Nobody leads a quiesced one.
	LeadsAll(rangeIDs []uint64) bool
	// Reader returns a node that can serve a range, or 0 if this one does.
	Reader(rangeID uint64) (node uint64)
	// Overlap calls read for each of n at the same time, and returns their errors. It blocks.
	Overlap(n int, read func(i int) error) error
	// WindowOf returns how long gets for a node may wait for each other. That is 0 unless it or the sequencer's
	// node has lately answered that it is short of CPU.
	WindowOf(node uint64) time.Duration
	// Delegate has a node run a request whose first range is rangeID. at is nil, or the sequencer's answer for a get.
	Delegate(node, rangeID uint64, req *mvcc.Request, at *rangepb.ReadPoint, done func(*mvcc.Result, rangepb.WriteAnswer)) (withdraw func())
	// DelegateRevoke has the sequencer's node revoke a lease. If that is this node, or unknown,
	// the error is of kind Dropped.
	DelegateRevoke(permit uint64, lease int64, timing *stages.Stopwatch, done func(rangepb.WriteAnswer)) (withdraw func())
	// Deposit sends a transaction's effects to the leader of a range. It does not block.
	Deposit(m *rangepb.DepositRequest, done func(error)) (cancel func())
}

// Sequencer is what the router needs of the node's end of the conversation with
// S; placement/client implements it. The rules for done
// are those of Ranges. An error means that no answer will come: the session
// ended, or the node is stopping. withdraw keeps a request that has not left the node from
// ever being sent; it may call done.
type Sequencer interface {
	// Query asks for R and the m of the ranges (R5), under a permit (R9).
	Query(permit uint64, ranges []*placementpb.RangeEpoch, done func(*placementpb.QueryAnswer, error)) (withdraw func())
	// NewOwner returns an owner id that was never used before, of the current
	// session.
	NewOwner() *placementpb.TxnID
	// Commit asks S to decide a transaction (R7).
	Commit(txn *placementpb.TxnCommit, done func(*placementpb.TxnResult, error)) (withdraw func())
	// Abort asks S never to commit the owner.
	Abort(owner *placementpb.TxnID)
	// Split asks S to split the range that holds key at key (R11).
	Split(permit uint64, key []byte, done func(*placementpb.SplitResult, error)) (withdraw func())
	// ChangeAuth asks S to change authentication as the user, nil: for the auth revision
	// (R9).
	ChangeAuth(user string, change *placementpb.AuthChange, done func(*placementpb.AuthResult, error)) (withdraw func())
	// Compact asks S to forget the revisions below one, of a tenant or of the keys outside all
	// tenants, or to raise floors (R9, R15).
	Compact(r *placementpb.CompactRequest, done func(*placementpb.CompactResult, error)) (withdraw func())
	// Placement sends a request about the placement of ranges.
	Placement(r *placementpb.PlacementRequest, done func(*placementpb.PlacementResult, error)) (withdraw func())
	// Send sends a message that has no answer, and may lose it.
	Send(*placementpb.ToSequencer)

	// QueryLeases is Query that also says which of the leases do not live (R8).
	QueryLeases(permit uint64, ranges []*placementpb.RangeEpoch, leases []int64, done func(*placementpb.QueryAnswer, error)) (withdraw func())
	// GrantLease asks for a lease, with its TTL in seconds. It counts against the limit of the user,
	// unless that is empty, and records the tenant, unless that is 0 (R15).
	GrantLease(user string, tenant uint64, lease, ttl int64, done func(*placementpb.LeaseAnswer, error)) (withdraw func())
	// KeepLeaseAlive renews a lease.
	KeepLeaseAlive(lease int64, done func(*placementpb.LeaseAnswer, error)) (withdraw func())
	// QueryLease asks how long a lease lives and where it is used.
	QueryLease(lease int64, done func(*placementpb.LeaseAnswer, error)) (withdraw func())
	// ListLeases asks for the ids of all leases.
	ListLeases(done func(*placementpb.LeaseListed, error)) (withdraw func())
	// CloseLeases keeps others from using leases while the owner revokes them; the answer
	// says where they are used, and if they are several which are closed. expired: only
	// those that S still counts as expired.
	CloseLeases(leases []int64, owner *placementpb.TxnID, expired bool, done func(*placementpb.LeaseAnswer, error)) (withdraw func())
	// OpenLeases ends what CloseLeases began, for an owner that does not commit.
	OpenLeases(leases []int64, owner *placementpb.TxnID)
}

// Frontier says what this node can serve without asking S (R5, R6).
type Frontier interface {
	// Complete returns the newest revision at which this node has every change
	// of [start, end) (end nil: to the end of the keyspace), and the compacted
	// revision it knows of. ok is false while it has no satisfied cut.
	Complete(start, end []byte) (rev, compacted int64, ok bool)
	// Revision returns the newest revision that S has told this node of, and the
	// compacted one: 0 and -1 before it has.
	Revision() (rev, compacted int64)
	// Confirm asks the replicas on other nodes, which may be behind the frontier. It returns the newest revision
	// up to rev at which they can serve the pieces, and sets what each remote piece must have resolved. It blocks.
	Confirm(rev int64, pieces []rangepb.Piece) (int64, error)
	// Advance is for a frontier that may be far behind those replicas. It returns rev, or a later revision at which
	// they can serve the pieces, and then sets what each remote piece must have resolved. It may block.
	Advance(rev int64, pieces []rangepb.Piece) (int64, error)
	// PendingSpans returns how many deletions of spans are not written out yet.
	PendingSpans() int
	// DeletingSpan is told of each span before it is deleted, so that PendingSpans can include it
	// even if it is on other nodes.
	DeletingSpan(rangepb.Span)
}
