package integrity

import (
	"bytes"
	"errors"
	"sort"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/background/pacing"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
)

const (
	// distrustInterval is how often distrusted counts are looked for.
	distrustInterval = 500 * time.Millisecond
	// A step that the store puts off is repeated up to maxStepRetries times, after a pause that
	// begins at stepRetryPause and doubles.
	maxStepRetries = 8
	stepRetryPause = 10 * time.Millisecond
	// maxCheckTime ends a check that follows ascending puts and never reaches the last. It is allowed once
	// more for each checkTimeBytes of a piece, in which a version counts versionCostBytes more than its size.
	maxCheckTime                     = 30 * time.Minute
	checkTimeBytes, versionCostBytes = 4 << 30, 256
)

// checkTimeOf returns how long the check of a piece may take, given what its hash has read.
func checkTimeOf(hashed *placementpb.HashReplicaResponse) time.Duration {
	return maxCheckTime * time.Duration(1+(hashed.Bytes+hashed.Versions*versionCostBytes)/checkTimeBytes)
}

func pauseOf(t *background.Task, p *pacing.Pacer) func() error {
	return func() error {
		p.Rest()
		return t.Context().Err()
	}
}

// checkDerived has the store compare the derived state of a piece with the versions, and rebuild what differs. The
// piece is of a local replica, which is complete at rev once it has resolved p.Resolve. It gives up after maxTime.
func (m *Monitor) checkDerived(t *background.Task, p rangepb.Piece, rev int64, pace *pacing.Pacer, maxTime time.Duration) (found int, err error) {
	readers, began := m.cfg.Ranges.Readers, t.Now()
	for from, retries := p.Start, 0; ; {
		// The revision comes first: a split after it only makes the span smaller.
		complete, _ := readers.Resolved(p.RangeID)
		d := readers.Descriptor(p.RangeID)
		if d == nil || d.Epoch != p.Epoch {
			return found, errRangeChanged
		}
		if complete >= p.Resolve {
			complete = max(complete, rev)
		}
		rest := rangepb.Piece{RangeID: p.RangeID, Epoch: p.Epoch, Start: from, End: p.End}
		next, n, err := m.cfg.Ranges.ScrubStep(rest, complete, pauseOf(t, pace))
		switch found += n; {
		case errors.Is(err, mvcc.ErrScrubLater) && retries < maxStepRetries:
			if at, err := m.cfg.Query(t, d); err == nil && !at.Refused && len(at.Marks) == 1 {
				rev, p.Resolve = at.Revision, min(at.Revision, at.Marks[0])
			}
			t.Sleep(stepRetryPause << retries)
			retries++
			pace.Begin()
		case err != nil:
			if !m.cfg.Ranges.Damaged.Has(p.RangeID) {
				m.suspect(err)
			}
			return found, err
		case next == nil:
			return found, nil
		case t.Now().Sub(began) > maxTime:
			return found, errors.New("keys arrive faster than they are checked")
		default:
			from, retries = next, 0
			pace.Rest()
		}
		if t.Stopped() {
			return found, t.Context().Err()
		}
	}
}

// suspect has the revision index checked if err is corruption outside the versions.
func (m *Monitor) suspect(err error) {
	if of := new(mvcc.KeyError); engine.IsDamage(err) && !errors.As(err, &of) {
		m.Index.Suspect()
	}
}

// checkShared is checkDerived for what belongs to no range.
func (m *Monitor) checkShared(t *background.Task, pace *pacing.Pacer) (found int, err error) {
	readers, served := m.cfg.Ranges.Readers, m.Scrub.Replicas()
	found, err = m.cfg.Store.Scrubber.Shared(func(key []byte) int64 {
		i := sort.Search(len(served), func(i int) bool { return bytes.Compare(served[i].Start, key) > 0 }) - 1
		if i < 0 || !served[i].Span().Contains(key) {
			return 0
		}
		d := served[i]
		resolved, _ := readers.Resolved(d.RangeId)
		if readers.Check(rangepb.Piece{RangeID: d.RangeId, Epoch: d.Epoch, Start: d.Start, End: d.Span().End}) != nil {
			return 0
		}
		return resolved
	}, pauseOf(t, pace))
	if of := new(mvcc.KeyError); engine.IsDamage(err) && errors.As(err, &of) {
		return found, nil // the check of the key's own range reports it
	}
	m.suspect(err)
	return found, err
}

// rebuildDistrusted rebuilds the counts that are known to be wrong. Reads scan there until then, so
// it does not wait for the scrub's budget.
func (m *Monitor) rebuildDistrusted(t *background.Task) {
	spans, dir := m.cfg.Store.Scrubber.Distrusted(), m.cfg.Directory()
	if len(spans) == 0 || dir == nil {
		return
	}
	for _, span := range spans {
		for _, p := range dir.Pieces([]mvcc.Access{span}) {
			// What fails, or has no replica here, stays distrusted and is tried again.
			_, _ = m.checkDerived(t, p, 0, m.engine.Breaks(), maxCheckTime)
		}
	}
}
