package node

import (
	"cmp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hawser-kv/hawser/internal/logging"
)

// busiestRanges is how many ranges have metrics of their own: the metrics of
// thousands would be the largest part of a monitoring system's memory.
const busiestRanges = 100

// rangeLoad is what a range of this node has done since the start of the process.
type rangeLoad struct {
	// writes were answered, by the range's leader on this node.
	writes, writeNanoseconds atomic.Int64
	// versions were applied, of writes in one range and in several.
	versions, versionBytes atomic.Int64
	// reads are views of the range that were opened.
	reads, readNanoseconds atomic.Int64
	readBytes              atomic.Int64

	// score ranks the ranges: what was done between two scrapes, half of the
	// scrape before, and so on. seen is what was done up to the last one. Guarded by
	// loads.scrape.
	score float64
	seen  int64
}

func (l *rangeLoad) wrote(took time.Duration) {
	l.writes.Add(1)
	l.writeNanoseconds.Add(int64(took))
}

func (l *rangeLoad) applied(versions, bytes int) {
	l.versions.Add(int64(versions))
	l.versionBytes.Add(int64(bytes))
}

func (l *rangeLoad) read(took time.Duration) {
	l.reads.Add(1)
	l.readNanoseconds.Add(int64(took))
}

// loads has the load of each range of this node. Who counts takes no lock and allocates nothing.
type loads struct {
	byRange sync.Map // of *rangeLoad

	scrape struct {
		sync.Mutex
		at     time.Time
		ranked []rankedLoad
	}
}

// of returns the load of a range. Safe for concurrent use.
func (s *loads) of(rangeID uint64) *rangeLoad {
	l, ok := s.byRange.Load(rangeID)
	if !ok {
		l, _ = s.byRange.LoadOrStore(rangeID, new(rangeLoad))
	}
	return l.(*rangeLoad)
}

type rankedLoad struct {
	id uint64
	*rangeLoad
}

// sameScrape is how long a ranking counts for: the collectors of one scrape see the
// same ranges.
const sameScrape = 500 * time.Millisecond

// busiest returns the ranges that did most lately, at most busiestRanges.
func (s *loads) busiest() []rankedLoad {
	s.scrape.Lock()
	defer s.scrape.Unlock()
	if now := time.Now(); s.scrape.ranked == nil || now.Sub(s.scrape.at) > sameScrape {
		s.scrape.ranked, s.scrape.at = s.rank(busiestRanges), now
	}
	return s.scrape.ranked
}

// rank ranks the ranges and begins a new interval. The caller holds scrape.
func (s *loads) rank(n int) []rankedLoad {
	var all []rankedLoad
	for id, value := range s.byRange.Range {
		l := value.(*rangeLoad)
		done := l.writes.Load() + l.versions.Load() + l.reads.Load()
		l.score = l.score/2 + float64(done-l.seen)
		l.seen = done
		all = append(all, rankedLoad{id.(uint64), l})
	}
	slices.SortFunc(all, func(a, b rankedLoad) int {
		return cmp.Or(cmp.Compare(b.score, a.score), cmp.Compare(a.id, b.id))
	})
	return slices.Clip(all[:min(n, len(all))])
}

// busiestIDs returns the ids of busiest.
func (s *loads) busiestIDs() []uint64 {
	var ids []uint64
	for _, l := range s.busiest() {
		ids = append(ids, l.id)
	}
	return ids
}

// collect exports the loads of the busiest ranges.
func (s *loads) collect(out logging.Samples) {
	for _, l := range s.busiest() {
		counter := func(name, help string, value float64) {
			out.Counter(name, help+" Busiest ranges only.", value, "range", strconv.FormatUint(l.id, 10))
		}
		counter("hawser_range_writes_total", "Completed writes that involved only this range.", float64(l.writes.Load()))
		counter("hawser_range_write_seconds_total", "Time that single-range writes took, from entering the range's queue until applied.", time.Duration(l.writeNanoseconds.Load()).Seconds())
		counter("hawser_range_versions_total", "Key versions applied, including tombstones.", float64(l.versions.Load()))
		counter("hawser_range_version_bytes_total", "Size of the keys and values of applied versions.", float64(l.versionBytes.Load()))
		counter("hawser_range_reads_total", "Reads of the range. A read of several ranges counts in each.", float64(l.reads.Load()))
		counter("hawser_range_read_seconds_total", "Time that reads of the range spent in the engine.", time.Duration(l.readNanoseconds.Load()).Seconds())
		counter("hawser_range_read_bytes_total", "Size of the keys and values that reads of the range returned.", float64(l.readBytes.Load()))
	}
}
