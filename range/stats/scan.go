package stats

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/crlib/crbytes"

	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// bucketsPerScan bounds the work of one scan, except that it never stops within a key.
	bucketsPerScan = 2
	// scanOverhead is the cost of a scan that finds nothing.
	scanOverhead = 16 << 10
	// A bucket's start has at most freeStartBytes plus a startShare of the bytes before it, so
	// that long keys cannot fill the memory.
	freeStartBytes = 256
	startShare     = 1024
)

// scan replaces a bucket by measured ones. If it stops early, rest is the part that is left. After
// an error nothing has changed.
func (s *sizes) scan(old *bucket, compaction uint64) (rest *bucket, cost int64, err error) {
	s.mu.Lock()
	at := find(s.mu.buckets, old.start)
	end := s.endLocked(at)
	s.mu.scan = scanLog{bucket: old}
	s.mu.Unlock()

	collected := s.gc.Removed().Lowest(old.start, end)
	pending := s.lastPendingDeletion(old.start, end) // before the scan, which otherwise sees its tombstones
	found, stop, err := s.read(old.start, end)

	s.mu.Lock()
	defer s.mu.Unlock()
	log := s.mu.scan
	s.mu.scan = scanLog{}
	if err != nil {
		return nil, scanOverhead, err
	}
	for _, c := range log.changes {
		if stop == nil || bytes.Compare(c.key, stop) < 0 {
			found[find(found, c.key)].add(c)
		}
	}
	segment := old.segment
	s.retireLocked(old)
	found[0].inUnsaved = old.inUnsaved
	cost = scanOverhead
	for _, b := range found {
		if log.spanDeleted != 0 {
			b.garbage = b.versions
		}
		b.latest = max(b.latest, b.newest, pending, log.spanDeleted)
		b.state, b.scannedCost, b.compaction = measured, b.cost(), compaction
		b.collected = collected
		old.bytes, old.versions = max(old.bytes-b.bytes, 0), max(old.versions-b.versions, 0)
		old.saved = min(max(old.saved-b.saved, 0), old.bytes)
		cost += b.cost()
	}
	if stop != nil {
		rest = &bucket{start: stop, contents: old.contents}
		rest.scannedCost = 0
		found = append(found, rest)
	}
	for _, b := range found {
		b.segment = segment
		segment.count(b, 1)
		s.changedLocked(b)
	}
	s.mu.buckets = slices.Replace(s.mu.buckets, at, at+1, found...)
	return rest, cost, nil
}

// read divides the keys of [start, end) into buckets. stop is where it stopped, if not at the end.
func (s *sizes) read(start, end []byte) (found []*bucket, stop []byte, err error) {
	b := &bucket{start: start}
	found = append(found, b)
	var previous []byte
	err = s.data.ScanFootprints(start, end, func(key []byte, f mvcc.Footprint) bool {
		if b.versions > 0 && b.cost()+f.Bytes+versionCost*f.Versions > s.target {
			if n := crbytes.CommonPrefix(previous, key) + 1; int64(n) <= freeStartBytes+b.bytes/startShare {
				if len(found) == bucketsPerScan {
					stop = bytes.Clone(key[:n])
					return false
				}
				b = &bucket{start: bytes.Clone(key[:n])}
				found = append(found, b)
			}
		}
		b.bytes, b.versions, b.garbage = b.bytes+f.Bytes, b.versions+f.Versions, b.garbage+f.Versions-1
		if f.Deleted {
			b.garbage++
		}
		b.largest, b.newest, b.saved = max(b.largest, f.Largest), max(b.newest, f.Newest), b.saved+f.Saved
		previous = append(previous[:0], key...)
		return true
	})
	return found, stop, err
}
