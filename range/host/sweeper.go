package host

import (
	"slices"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/snapshot"
)

const (
	// sweepStepRows index rows take about a millisecond, during which no snapshot can begin.
	sweepStepRows     = 1024
	sweepStepsPerTick = 64
	// sweepRecheckTicks follow a pass that was put off. A compaction may shrink the indexes meanwhile.
	sweepRecheckTicks = 1000
)

// sweeper deletes the rows that erased replicas leave in the revision index and the lease index.
// Those are ordered by revision and by lease, so it takes a pass over both. One pass serves any
// number of erased replicas. The rows are only hints, so nothing waits for it.
type sweeper struct {
	h *Host
	// wanted asks for a pass, if the debt pays for one. busy is set while background work owns the fields below.
	wanted, busy atomic.Bool
	// recheckIn counts ticks down. At zero, a pass is wanted again.
	recheckIn atomic.Int64

	inPass atomic.Bool
	at     mvcc.IndexSweep

	debt      sweepDebt
	firstTick sync.Once
}

// tick continues the current pass in the background, or begins one.
func (s *sweeper) tick() {
	cfg := s.h.Snapshots.cfg
	s.firstTick.Do(func() { cfg.Background(func() { s.debt.record(cfg.Engine) }) })
	if s.recheckIn.Add(-1) == 0 {
		s.wanted.Store(true)
	}
	if s.idle() {
		return
	}
	// A replica with an unreadable descriptor owns keys that look unclaimed.
	damaged, _ := s.h.Damaged.List()
	if slices.ContainsFunc(damaged, func(id uint64) bool { return s.h.Readers.Known(id) == nil }) || s.busy.Swap(true) {
		return
	}
	cfg.Background(func() {
		defer s.busy.Store(false)
		ended, err := s.work()
		if err != nil {
			s.h.log.Warn("failed to remove the index rows of erased replicas", zap.Error(err))
		}
		s.inPass.Store(!ended && err == nil)
	})
}

func (s *sweeper) idle() bool { return !s.wanted.Load() && !s.inPass.Load() }

// work does some steps of a pass, and reports whether that has ended or was put off.
func (s *sweeper) work() (ended bool, err error) {
	if !s.inPass.Swap(true) {
		s.wanted.Store(false)
		s.at = mvcc.IndexSweep{}
		s.recheckIn.Store(0)
		if !s.debt.beginPass(s.h.cfg.DB) {
			s.recheckIn.Store(sweepRecheckTicks)
			return true, nil
		}
	}
	breaks := s.h.Snapshots.cfg.Engine.Breaks()
	var claims snapshot.Claims
	for range sweepStepsPerTick {
		s.h.Snapshots.spans.Freeze(&claims, func() { ended, err = s.step(&s.at, claims.Unclaimed) })
		if err != nil {
			return false, err
		}
		if ended {
			return true, s.debt.endPass(s.h.Snapshots.cfg.Engine)
		}
		breaks.Rest()
	}
	return false, nil
}

func (s *sweeper) step(at *mvcc.IndexSweep, stale func(key []byte) bool) (done bool, err error) {
	err = s.h.Snapshots.cfg.Engine.Fault.Write(func() (err error) {
		done, err = s.h.cfg.MVCC.SweepIndexes(at, sweepStepRows, stale)
		return err
	})
	return done, err
}

// sweepNow makes a whole pass for a reserved span. The rows of a corrupt replica may be wrong, so
// they must be gone before good versions arrive.
func (s *sweeper) sweepNow(span rangepb.Span) error { return s.sweepFrom(mvcc.IndexSweep{}, span) }

// sweepLost removes the rows that changes which a recovery has lost may have left of a reserved span (R21). A
// compaction would take them for proof that the versions which are about to arrive are superseded.
func (s *sweeper) sweepLost(span rangepb.Span, lost *rangepb.LostRevisions) error {
	if lost == nil {
		return nil
	}
	return s.sweepFrom(mvcc.EventSweep(lost.After+1, lost.UpTo), span)
}

// sweepFrom completes a pass for a reserved span that has no versions.
func (s *sweeper) sweepFrom(at mvcc.IndexSweep, span rangepb.Span) (err error) {
	breaks := s.h.Snapshots.cfg.Engine.Breaks()
	for done := false; !done && err == nil; breaks.Rest() {
		done, err = s.step(&at, span.Contains)
	}
	return err
}
