package stats

import (
	"bytes"
	"slices"
	"sort"
	"sync"

	"github.com/hawser-kv/hawser/internal/history"
	"github.com/hawser-kv/hawser/mvcc"
)

// Data is the node's keyspace. *mvcc.Store implements it.
type Data interface {
	ScanFootprints(start, end []byte, visit func(key []byte, f mvcc.Footprint) bool) error
	SeekKeys(start, end []byte, visit func(key []byte, deleted bool) (next []byte)) error
	DiskBytes(start, end []byte) (uint64, error)
}

// versionCost is the cost of scanning a version, in bytes of equal cost.
const versionCost = 128

// bucket holds the totals of the keys from start up to the start of the next bucket.
type bucket struct {
	start           []byte
	bytes, versions int64
	// saved is the part of bytes that compression saves.
	saved int64
	// largest bounds the size of one version.
	largest int64
	// garbage counts the versions that a compaction could remove.
	garbage int64
	// latest is at least the revision of the last change.
	latest int64
	// memo is nil until the bucket's history is measured.
	memo *history.Memo
	// pinned is set if a range or a tenant begins or ends at start.
	pinned bool
	state  bucketState

	// These are as of the last scan. Events up to newest were counted by it.
	newest, scannedCost int64
	compaction          uint64
}

type bucketState uint8

const (
	// unscanned: the totals are only those of the events since the start or a snapshot.
	unscanned bucketState = iota
	// divided: a range boundary has cut the bucket, and its totals are a guess.
	divided
	measured
)

func (b *bucket) cost() int64 { return b.bytes + versionCost*b.versions }

// change is an applied event, without its value.
type change struct {
	key             []byte
	revision, bytes int64
	garbage, saved  int64
}

func (b *bucket) add(c change) {
	b.latest = max(b.latest, c.revision)
	if c.revision > b.newest {
		b.bytes, b.versions, b.garbage = b.bytes+c.bytes, b.versions+1, b.garbage+c.garbage
		b.largest, b.saved = max(b.largest, c.bytes), b.saved+c.saved
	}
}

// sizes knows the uncompressed size of all versions in any part of the keyspace. It divides the
// keyspace into buckets, which applied events keep up to date. See DESIGN.md.
//
// apply, and reading under the lock, are safe at any time. The other methods add or remove
// buckets, and their callers take turns.
type sizes struct {
	data Data
	// target is the cost at which a scan begins a new bucket.
	target int64

	mu struct {
		sync.Mutex
		// buckets are in key order. The first starts at the empty key.
		buckets []*bucket
		scan    scanLog
		// foreign says of each segment that it belongs to no local replica.
		foreign []bool
	}
}

// scanLog records what happens to a bucket while it is scanned.
type scanLog struct {
	bucket  *bucket
	changes []change
	// spanDeleted is the revision of the last span deletion, or 0.
	spanDeleted int64
}

func newSizes(data Data, target int64) *sizes {
	s := &sizes{data: data, target: target}
	s.mu.buckets = []*bucket{{start: []byte{}, pinned: true}}
	return s
}

// find returns the index of the bucket that holds key.
func find(buckets []*bucket, key []byte) int {
	return sort.Search(len(buckets), func(i int) bool { return bytes.Compare(buckets[i].start, key) > 0 }) - 1
}

// overlapping returns the buckets that have keys of [start, end).
func overlapping(buckets []*bucket, start, end []byte) []*bucket {
	buckets = buckets[find(buckets, start):]
	if end == nil {
		return buckets
	}
	return buckets[:sort.Search(len(buckets), func(i int) bool { return bytes.Compare(buckets[i].start, end) >= 0 })]
}

// apply counts events whose batch is committed.
func (s *sizes) apply(events []mvcc.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	scan := &s.mu.scan
	for i := range events {
		e := &events[i]
		if e.Span {
			for _, b := range overlapping(s.mu.buckets, e.Kv.Key, e.SpanEnd) {
				if b.garbage, b.latest = b.versions, max(b.latest, e.Revision); b == scan.bucket {
					scan.spanDeleted = e.Revision
				}
			}
			continue
		}
		c := change{key: e.Kv.Key, revision: e.Revision, bytes: e.StoredBytes(), saved: int64(e.SavedBytes)}
		if e.Delete {
			c.garbage = 2
		} else if !e.Origin.Creates(e.Kv.Version) {
			c.garbage = 1
		}
		b := s.mu.buckets[find(s.mu.buckets, c.key)]
		b.add(c)
		if b == scan.bucket {
			scan.changes = append(scan.changes, c)
		}
	}
}

// invalidate discards what is known of a span whose versions were replaced.
func (s *sizes) invalidate(start, end []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range overlapping(s.mu.buckets, start, end) {
		*b = bucket{start: b.start, pinned: b.pinned}
	}
}

// pin makes buckets begin at the boundaries, which are sorted, distinct and begin with the empty
// key. Earlier boundaries are released. foreign has an element for each boundary.
func (s *sizes) pin(boundaries [][]byte, foreign []bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.mu.buckets
	buckets := make([]*bucket, 0, len(old)+1)
	for i, b := range old {
		if b.pinned = len(boundaries) > 0 && bytes.Equal(boundaries[0], b.start); b.pinned {
			boundaries = boundaries[1:]
		}
		buckets = append(buckets, b)
		for len(boundaries) > 0 && (i+1 == len(old) || bytes.Compare(boundaries[0], old[i+1].start) < 0) {
			b.bytes, b.versions, b.newest, b.state = b.bytes/2, b.versions/2, 0, min(b.state, divided)
			b.saved /= 2
			right := *b
			right.start, right.pinned = boundaries[0], true
			b, boundaries = &right, boundaries[1:]
			buckets = append(buckets, b)
		}
	}
	s.mu.buckets, s.mu.foreign = buckets, foreign
}

// segment is the size of the keys from one pinned boundary to the next.
type segment struct {
	bytes    int64
	measured bool
}

// segments appends one segment for each boundary of the last call of pin.
func (s *sizes) segments(dst []segment) []segment {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.mu.buckets {
		if b.pinned {
			dst = append(dst, segment{measured: true})
		}
		last := &dst[len(dst)-1]
		last.bytes += b.bytes
		last.measured = last.measured && b.state == measured
	}
	return dst
}

// garbageShare is the part of a bucket, one in so many, that a compaction must have been able to
// remove before the bucket is scanned again.
const garbageShare = 8

// due merges small neighbours and lists the buckets that need a scan, the most urgent first.
// compacted are those that may have shrunk. compaction changes whenever garbage was removed.
func (s *sizes) due(compaction uint64) (urgent, compacted []*bucket) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mergeLocked()
	var grown, unknown []*bucket
	for _, b := range s.mu.buckets {
		switch {
		case b.state == divided:
			urgent = append(urgent, b)
		case b.state == unscanned:
			unknown = append(unknown, b)
		case b.cost() > 2*max(s.target, b.scannedCost):
			grown = append(grown, b)
		case b.compaction != compaction && b.garbage > 0 && b.garbage*b.largest >= b.bytes/garbageShare:
			compacted = append(compacted, b)
		}
	}
	return slices.Concat(urgent, grown, unknown), compacted
}

func (s *sizes) mergeLocked() {
	kept := s.mu.buckets[:1]
	for _, b := range s.mu.buckets[1:] {
		left := kept[len(kept)-1]
		if b.pinned || b.state != measured || left.state != measured || left.cost()+b.cost() > s.target/2 {
			kept = append(kept, b)
			continue
		}
		left.bytes, left.versions, left.garbage = left.bytes+b.bytes, left.versions+b.versions, left.garbage+b.garbage
		left.saved, left.latest = left.saved+b.saved, max(left.latest, b.latest)
		left.largest, left.newest = max(left.largest, b.largest), max(left.newest, b.newest)
		left.scannedCost, left.compaction = left.cost(), min(left.compaction, b.compaction)
	}
	clear(s.mu.buckets[len(kept):])
	s.mu.buckets = kept
}
