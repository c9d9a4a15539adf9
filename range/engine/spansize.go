package engine

import (
	"context"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

// tablePart is an SSTable and the share of it that lies in a span. From cluster version 2 on,
// flushes and LSM compactions give versions SSTables of their own, so the share is mostly 1.
type tablePart struct {
	pebble.SSTableInfo
	share float64
}

// spanSize is what the rows of a span take on disk.
type spanSize struct {
	tables []tablePart
	// stored includes their values in blob files. deleted is the part that counts as garbage.
	stored, deleted float64
}

func (e *Engine) measure(lower, upper []byte) (s spanSize, err error) {
	levels, err := e.DB.SSTables(pebble.WithKeyRangeFilter(lower, upper), pebble.WithApproximateSpanBytes())
	if err != nil {
		return spanSize{}, err
	}
	for _, t := range slices.Concat(levels...) {
		share := min(float64(t.ApproximateSpanBytes)/float64(max(t.Size, 1)), 1)
		s.tables = append(s.tables, tablePart{t, share})
		s.deleted += share * float64(t.TableStats.PointDeletionsBytesEstimate+t.TableStats.RangeDeletionsBytesEstimate)
	}
	stored, err := e.DB.EstimateDiskUsage(lower, upper)
	s.stored = float64(stored)
	return s, err
}

// groupsStart and groupsEnd enclose the rows of all Raft groups, which are mostly their logs.
var groupsStart, groupsEnd = []byte{durable.GroupPrefix}, durable.GroupKey(math.MaxUint64, math.MaxUint8)

// raftLogBytes estimates what the Raft groups take on disk beyond what already counts as garbage.
// Pebble's estimate misses much of a truncated log: its deletions may be in the memtable, and it
// takes each deleted entry to be of average size.
func (e *Engine) raftLogBytes() int64 { return e.LiveBytes(groupsStart, groupsEnd) }

// LiveBytes estimates what the rows of [lower, upper) take in files, beyond what counts as garbage. It
// is 0 if they cannot be measured.
func (e *Engine) LiveBytes(lower, upper []byte) int64 {
	s, _ := e.measure(lower, upper)
	return int64(max(s.stored-s.deleted, 0))
}

// CompactRaftLogs frees the disk space of truncated Raft log entries. Pebble would keep it until
// new writes fill the LSM levels above them.
func (e *Engine) CompactRaftLogs(ctx context.Context) error {
	if err := e.Flush(ctx); err != nil {
		return err
	}
	return e.Fault.Write(func() error { return e.DB.Compact(ctx, groupsStart, groupsEnd, false) })
}
