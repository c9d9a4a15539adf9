package router

import (
	"cmp"
	"errors"
	"math"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// newRouter completes a configuration with neighbours that do nothing. Its clock stands still, and it makes no deposits.
func newRouter(cfg Config) *Router {
	cfg.Peers = cmp.Or[Peers](cfg.Peers, alone{})
	cfg.Frontier = cmp.Or[Frontier](cfg.Frontier, noFrontier{})
	cfg.Now = func() time.Time { return time.Time{} }
	cfg.ReadLatest = func([]rangepb.Piece, func(*mvcc.Latest) error) error { return errors.New("not resolved here") }
	if cfg.After == nil {
		cfg.After = background.System{}.After
	}
	cfg.NewTimer = time.NewTimer
	cfg.Go = func(f func()) { go f() }
	cfg.Fenced = func() bool { return false }
	cfg.NewHashSorter = func() mvcc.Sorter { return nil }
	cfg.Floors = func() mvcc.Thresholds { return mvcc.Thresholds{} }
	cfg.QueryWindow = func() time.Duration { return 0 }
	cfg.Slack = func() time.Duration { return 0 }
	cfg.DepositBytes = math.MaxInt
	return New(cfg)
}

// alone is the rest of the cluster for a node that leads every range.
type alone struct{ Peers }

func (alone) CommonLeader([]uint64) (node uint64, here bool) { return 1, true }
func (alone) LeadsAll([]uint64) bool                         { return true }
func (alone) Reader(uint64) (node uint64)                    { return 0 }
func (alone) WindowOf(uint64) time.Duration                  { return 0 }

func (alone) DelegateRevoke(_ uint64, _ int64, _ *stages.Stopwatch, done func(rangepb.WriteAnswer)) func() {
	done(rangepb.WriteAnswer{Err: &rangepb.Error{Kind: rangepb.Dropped}})
	return func() {}
}

// depositsTo is alone, and takes deposits.
type depositsTo struct {
	alone
	deposit func(*rangepb.DepositRequest, func(error)) (cancel func())
}

func (p depositsTo) Deposit(m *rangepb.DepositRequest, done func(error)) func() {
	return p.deposit(m, done)
}

// noFrontier has had no cut.
type noFrontier struct{}

func (noFrontier) Complete(_, _ []byte) (rev, compacted int64, ok bool) { return 0, -1, false }
func (noFrontier) Revision() (rev, compacted int64)                     { return 0, -1 }
func (noFrontier) Confirm(rev int64, _ []rangepb.Piece) (int64, error)  { return rev, nil }
func (noFrontier) Advance(rev int64, _ []rangepb.Piece) (int64, error)  { return rev, nil }
func (noFrontier) PendingSpans() int                                    { return 0 }
func (noFrontier) DeletingSpan(rangepb.Span)                            {}

// The frontiers that embed a world have no replicas on other nodes, and no pending deletions.

func (*world) Confirm(rev int64, _ []rangepb.Piece) (int64, error) { return rev, nil }
func (*world) Advance(rev int64, _ []rangepb.Piece) (int64, error) { return rev, nil }
func (*world) PendingSpans() int                                   { return 0 }
func (*world) DeletingSpan(rangepb.Span)                           {}

// pendingSpans is a frontier that only counts the deletions of spans.
type pendingSpans struct {
	noFrontier
	count func() int
}

func (f pendingSpans) PendingSpans() int { return f.count() }

// QueryLeases says that no lease lives.
func (w fakeSequencer) QueryLeases(permit uint64, ranges []*placementpb.RangeEpoch, leases []int64, done func(*placementpb.QueryAnswer, error)) func() {
	return w.Query(permit, ranges, func(a *placementpb.QueryAnswer, err error) {
		if err == nil {
			a.Missing = leases
		}
		done(a, err)
	})
}

func (fakeSequencer) Send(*placementpb.ToSequencer) {}

// startSplit requests a split as a client does. done gets a refusal as an answer without an error.
func (r *Router) startSplit(permit uint64, key []byte, done func(splitResult, error)) (cancel func()) {
	request := func(key []byte, done func(splitResult, error)) func() {
		return r.cfg.Sequencer.Split(permit, key, done)
	}
	return r.StartSplit(request, key, func(res splitResult, err error) {
		if res.GetRefused() {
			err = nil
		}
		done(res, err)
	})
}
