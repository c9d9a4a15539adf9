package node

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/logging"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// busiestRanges is how many ranges have metrics of their own: the metrics of
// thousands would be the largest part of a monitoring system's memory.
const busiestRanges = 100

// rangeLoad is what a range of this node has done since the start of the process.
type rangeLoad struct {
	id uint64
	// writes were answered, by the range's leader on this node.
	writes, writeNanoseconds atomic.Int64
	// versions were applied, of writes in one range and in several.
	versions, versionBytes atomic.Int64
	// reads are views of the range that were opened.
	reads, readNanoseconds atomic.Int64
	readBytes              atomic.Int64

	// score ranks the ranges: what was done between two scrapes, half of the
	// scrape before, and so on. seen is what was done up to the last one. Guarded by
	// loads.ranking.
	score float64
	seen  int64
}

// loads has the load of each range of this node. Who counts takes no lock and allocates nothing.
type loads struct {
	byRange sync.Map // of *rangeLoad
	ranking sync.Mutex
}

// of returns the load of a range. Safe for concurrent use.
func (s *loads) of(rangeID uint64) *rangeLoad {
	l, ok := s.byRange.Load(rangeID)
	if !ok {
		l, _ = s.byRange.LoadOrStore(rangeID, &rangeLoad{id: rangeID})
	}
	return l.(*rangeLoad)
}

// busiest returns the ranges that did most lately, at most busiestRanges, and begins a new interval.
func (s *loads) busiest() (all []*rangeLoad) {
	s.ranking.Lock()
	defer s.ranking.Unlock()
	for _, value := range s.byRange.Range {
		l := value.(*rangeLoad)
		done := l.writes.Load() + l.versions.Load() + l.reads.Load()
		l.score = l.score/2 + float64(done-l.seen)
		l.seen = done
		all = append(all, l)
	}
	slices.SortFunc(all, func(a, b *rangeLoad) int {
		return cmp.Or(cmp.Compare(b.score, a.score), cmp.Compare(a.id, b.id))
	})
	return all[:min(busiestRanges, len(all))]
}

// askRanges is how long one scrape waits for the workers of all its ranges. Without their
// answers, as while the disk stands still, it has everything else.
const askRanges = time.Second

// collectRanges exports the loads of the busiest ranges, and the state of those among them that are loaded.
func (c *Core) collectRanges(out logging.Samples) {
	ctx, cancel := context.WithTimeout(context.Background(), askRanges)
	defer cancel()
	dir, loaded := c.Router.Directory(), c.Ranges.Loaded()
	for _, l := range c.measures.loads.busiest() {
		const only = " Busiest ranges only."
		label := strconv.FormatUint(l.id, 10)
		counter := func(name, help string, value float64) { out.Counter(name, help+only, value, "range", label) }
		gauge := func(name, help string, value float64) { out.Gauge(name, help+only, value, "range", label) }
		counter("hawser_range_writes_total", "Completed writes that involved only this range.", float64(l.writes.Load()))
		counter("hawser_range_write_seconds_total", "Time that single-range writes took, from entering the range's queue until applied.", time.Duration(l.writeNanoseconds.Load()).Seconds())
		counter("hawser_range_versions_total", "Key versions applied, including tombstones.", float64(l.versions.Load()))
		counter("hawser_range_version_bytes_total", "Size of the keys and values of applied versions.", float64(l.versionBytes.Load()))
		counter("hawser_range_reads_total", "Reads of the range. A read of several ranges counts in each.", float64(l.reads.Load()))
		counter("hawser_range_read_seconds_total", "Time that reads of the range spent in the engine.", time.Duration(l.readNanoseconds.Load()).Seconds())
		counter("hawser_range_read_bytes_total", "Size of the keys and values that reads of the range returned.", float64(l.readBytes.Load()))
		// A range that has begun here is not in the directory before its cut.
		if dir == nil || dir.ByID(l.id) == nil || !slices.Contains(loaded, l.id) {
			continue
		}
		info := adminpb.RangeInfo{Desc: dir.ByID(l.id)}
		localReplicas{c.Ranges, c}.Info(l.id, &info)
		gauge("hawser_range_resolved_revision", "Revision up to which the replica has applied every write.", float64(info.Resolved))
		gauge("hawser_range_live_keys", "Live keys in the range.", float64(info.LiveKeys))
		gauge("hawser_range_bytes", "Uncompressed size of the range, including old versions.", float64(info.ApproximateBytes))
		if raft := c.Ranges.Raft(ctx, l.id); raft != nil {
			gauge("hawser_range_raft_term", "Raft term of the replica.", float64(raft.Term))
			gauge("hawser_range_raft_applied_index", "Last Raft index that the replica has applied.", float64(raft.AppliedIndex))
			gauge("hawser_range_queued_writes", "Writes queued for evaluation, a latch or a revision.", float64(raft.Queued))
			gauge("hawser_range_latches", "Latches that multi-range transactions hold on the range.", float64(raft.Latches))
		}
	}
}
