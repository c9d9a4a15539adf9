package integrity

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// defaultPartBytes take seconds at the scrub's pace, and the engine's files are pinned that long.
	defaultPartBytes = 4 << 20
	// summaryPause, and summaryPausePerReplica for each replica, separate two summaries.
	summaryPause           = time.Second
	summaryPausePerReplica = 5 * time.Millisecond
)

var errRangeChanged = errors.New("the range was split, merged or moved")

// Scrub is the work of the scrub on this node's data.
type Scrub struct {
	// Journal is the record of the checks, and Budget paces them.
	Journal *ScrubJournal
	Budget  ScrubBudget
	// Bytes is the size of the keys and values that were checked since the start.
	Bytes atomic.Uint64
	// Summary is the newest one for the status, or nil.
	Summary atomic.Pointer[placementpb.ScrubSummary]

	m *Monitor
}

// Start starts the tasks that check each key once per interval. founded is that of ScrubSchedule. check checks the part of
// a range that begins at a key, and returns its end.
func (s *Scrub) Start(g *background.Group, nodeID uint64, interval time.Duration, founded bool, check func(t *background.Task, rangeID uint64, from []byte) ([]byte, error)) {
	ScrubSchedule{NodeID: nodeID, Interval: interval, Founded: founded, Journal: s.Journal, Replicas: s.Replicas, Shared: s.Shared, Check: check}.Start(g)
}

// StartGovernor starts the task that paces the checks to cover storedBytes per interval, with at most maxShare of one core.
// It does nothing if the scrub is off.
func (s *Scrub) StartGovernor(g *background.Group, interval time.Duration, maxShare float64, storedBytes func() int64, log *zap.Logger) {
	if interval <= 0 {
		return
	}
	governor := scrubGovernor{scrub: s, interval: interval, maxShare: maxShare, storedBytes: storedBytes, log: log, started: g.Now()}
	g.Every(governEvery, func(t *background.Task) { governor.adjust(t.Now()) })
}

// Replicas returns the local replicas that serve, in key order.
func (s *Scrub) Replicas() []*rangepb.RangeDescriptor {
	all := s.m.cfg.Ranges.Readers.AppendServed(nil)
	slices.SortFunc(all, func(a, b *rangepb.RangeDescriptor) int {
		return cmp.Or(bytes.Compare(a.Start, b.Start), cmp.Compare(a.RangeId, b.RangeId))
	})
	return all
}

// Part returns the span of about maxBytes that begins at a key of a local replica. 0 is the default size.
func (s *Scrub) Part(t *background.Task, rangeID uint64, from []byte, maxBytes int) (rangepb.Span, error) {
	d := s.m.cfg.Ranges.Readers.Descriptor(rangeID)
	if d == nil || !d.Span().Contains(from) || s.m.cfg.Directory() == nil {
		return rangepb.Span{}, errRangeChanged
	}
	pace, paid := s.Budget.Pace(t)
	defer paid()
	rest := rangepb.Piece{RangeID: rangeID, Epoch: d.Epoch, Start: from, End: d.Span().End}
	end, err := s.m.cfg.Ranges.PartEnd(rest, cmp.Or(maxBytes, defaultPartBytes), pace.Rest)
	return rangepb.Span{Start: from, End: end}, err
}

// Shared checks the derived state that belongs to no range.
func (s *Scrub) Shared(t *background.Task) error {
	pace, paid := s.Budget.Pace(t)
	defer paid()
	_, err := s.m.checkShared(t, pace)
	return err
}

// summarize keeps the summary, which is asked for too often to be computed each time.
func (s *Scrub) summarize(t *background.Task) {
	for {
		sum, all := &placementpb.ScrubSummary{}, s.m.cfg.Ranges.Readers.AppendServed(nil)
		for _, d := range all {
			if passed := s.Journal.PassedUnixMilli(d.Span()); passed == 0 {
				sum.PendingReplicas++
			} else {
				sum.OldestUnixMs = min(cmp.Or(sum.OldestUnixMs, passed), passed)
			}
		}
		s.Summary.Store(sum)
		if !t.Sleep(t.OnGrid(summaryPause + time.Duration(len(all))*summaryPausePerReplica)) {
			return
		}
	}
}
