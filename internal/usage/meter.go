// Package usage measures what lies under prefixes: live data for their quotas, the history and the last change of each
// tenant (R15), and usage for operators. See DESIGN.md.
//
// A [Meter] reads the replicas of one member, and a [Cluster] asks the meters. A [Survey] decides which voter of each
// range is asked, and when (survey_*.go). The package must never store anything, or charge a tenant for what it has
// compacted. Every revision that it reports comes from a version row.
package usage

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Buckets divides a node's keys into parts of a few MiB, whose totals follow the applied events.
type Buckets interface {
	// In returns the parts that make up a span, in key order.
	In(rangepb.Span) []Bucket
	// Measure answers entries from the keys in spans, which ascend.
	Measure(ctx context.Context, view mvcc.View, spans []rangepb.Span, entries []*adminpb.MeasureEntry) (*adminpb.MeasureResponse, error)
}

// Bucket is one such part. Without a Memo, only its Span is known.
type Bucket struct {
	Span rangepb.Span
	Memo *Memo
	// Latest is at least the revision of its last change.
	Latest          int64
	Bytes, Versions int64
	// Garbage is at least the number of versions that are not live, and Largest the size of any.
	Garbage, Largest int64
	// MostBytes is at least the size of its live keys and values, or negative if that is unknown.
	MostBytes int64
	Written   Written
}

// Memo keeps the last scans of a bucket. The zero value has none.
type Memo struct {
	versions atomic.Pointer[sizes]
	live     atomic.Pointer[liveScan]
}

// Meter measures a node's replicas. Its fields are required. It is safe for concurrent use.
type Meter struct {
	placementpb.UnsafeMeterServer
	placementpb.UnsafeHistoryMeterServer

	ClusterID uint64
	Buckets   Buckets
	// View opens the keyspace at a revision.
	View func(revision int64) (*mvcc.StateView, error)
	// Scan visits the versions of [start, end). superseded is the revision of the key's next change, or 0.
	Scan func(start, end []byte, visit func(revision, superseded, bytes int64, tombstone bool)) error
	// Resolved returns the resolved revision of a replica, if it has reached an epoch and all of a span can be read.
	Resolved func(rangeID, epoch uint64, span rangepb.Span) (revision int64, ok bool)
	// Replacements changes whenever a snapshot or a removal begins to replace a replica's data.
	Replacements func() int64

	// reading is held for reading during a scan, and guards stopped.
	reading sync.RWMutex
	stopped bool
	// counted has, for each range, the revision up to which the buckets have its events.
	counted struct {
		sync.Mutex
		upTo map[uint64]int64
	}
	// installing has the ids of the ranges whose buckets a snapshot may have outdated.
	installing sync.Map
}

// Start starts a task after whose end the data is not read any more.
func (m *Meter) Start(g *background.Group) {
	g.Go(func(t *background.Task) {
		t.Sleep(background.Forever)
		m.reading.Lock()
		defer m.reading.Unlock()
		m.stopped = true
	})
}

// Counted says that the buckets have a range's events up to a revision. That comes a moment after the
// replica has resolved it.
func (m *Meter) Counted(rangeID uint64, revision int64) {
	m.counted.Lock()
	defer m.counted.Unlock()
	m.countedLocked(rangeID, revision)
}

func (m *Meter) countedLocked(rangeID uint64, revision int64) {
	if m.counted.upTo == nil {
		m.counted.upTo = map[uint64]int64{}
	}
	m.counted.upTo[rangeID] = revision
}

// Installing refuses a range from the beginning of a snapshot's installation until the buckets know of it.
func (m *Meter) Installing(rangeID uint64) (done func()) {
	m.installing.Store(rangeID, true)
	return func() { m.installing.Delete(rangeID) }
}

// piece is the keys of one range that a request asks about.
type piece interface {
	GetRangeId() uint64
	GetEpoch() uint64
	GetResolve() int64
	GetStart() []byte
	GetEnd() []byte
}

func spanOf(p piece) rangepb.Span {
	if len(p.GetEnd()) == 0 {
		return rangepb.Span{Start: p.GetStart()}
	}
	return rangepb.Span{Start: p.GetStart(), End: p.GetEnd()}
}

// ready reports whether the replicas and the buckets have what a piece asks for.
func (m *Meter) ready(p piece) bool {
	resolved, ok := m.Resolved(p.GetRangeId(), p.GetEpoch(), spanOf(p))
	if _, installing := m.installing.Load(p.GetRangeId()); !ok || installing || spanOf(p).IsEmpty() {
		return false
	}
	m.counted.Lock()
	defer m.counted.Unlock()
	counted, known := m.counted.upTo[p.GetRangeId()]
	if !known { // It has applied nothing since the start.
		counted = resolved
		m.countedLocked(p.GetRangeId(), resolved)
	}
	return min(resolved, counted) >= p.GetResolve()
}

// measure runs f if the meter is ready for a piece, and reports whether its result holds.
func (m *Meter) measure(p piece, f func(rangepb.Span) error) bool {
	replacements := m.Replacements()
	return m.ready(p) && f(spanOf(p)) == nil && m.Replacements() == replacements
}

// read runs a scan, unless the meter or the request has ended.
func (m *Meter) read(ctx context.Context, scan func() error) error {
	m.reading.RLock()
	defer m.reading.RUnlock()
	if m.stopped || ctx.Err() != nil {
		return context.Canceled
	}
	return scan()
}

// readAt is read with a view at a revision.
func (m *Meter) readAt(ctx context.Context, revision int64, scan func(mvcc.View) error) error {
	return m.read(ctx, func() error {
		view, err := m.View(revision)
		if err != nil {
			return err
		}
		return errors.Join(scan(view), view.Close())
	})
}

func (m *Meter) checkCluster(id uint64) error {
	if id != m.ClusterID {
		return fmt.Errorf("this node belongs to cluster %x, not %x", m.ClusterID, id)
	}
	return nil
}
