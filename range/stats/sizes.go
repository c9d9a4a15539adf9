package stats

import (
	"bytes"
	"cmp"
	"sort"
	"sync"

	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Data is the node's keyspace. *mvcc.Store implements it.
type Data interface {
	ScanFootprints(start, end []byte, visit func(key []byte, f mvcc.Footprint) bool) error
	SeekKeys(start, end []byte, visit func(key []byte, deleted bool) (next []byte)) error
	PendingIn(start, end []byte) []mvcc.PendingSpan
	DiskBytes(start, end []byte) (uint64, error)
}

// versionCost is the cost of scanning a version, in bytes of equal cost.
const versionCost = 128

// bucket holds the totals of the keys from start up to the start of the next bucket.
type bucket struct {
	start []byte
	// segment is nil once the bucket has been replaced.
	segment *segment
	// These say which lists of sizes have it.
	inReview, inWasteful, inUnsaved bool
	contents
}

// contents is what is known of the keys of a bucket.
type contents struct {
	bytes, versions int64
	// saved is the part of bytes that compression saves.
	saved int64
	// largest bounds the size of one version.
	largest int64
	// garbage counts the versions that a compaction could remove.
	garbage int64
	// latest is at least the revision of the last change.
	latest int64
	// memo is nil until the meter asks for the bucket. It relies on written, so buckets must not share it.
	memo    *usage.Memo
	written usage.Written
	// guessed is how far bytes and saved may be off, because a replay has estimated them.
	guessed int64
	// firstApplied is the revision of the first applied event that it has counted, or 0.
	firstApplied int64
	state        bucketState

	// These are as of the last scan. Events up to newest were counted by it.
	newest, scannedCost int64
	compaction          uint64
	// collected is a revision up to which all garbage had been removed.
	collected int64
}

type bucketState uint8

const (
	// unscanned: the totals are only those of the events since the start or a snapshot.
	unscanned bucketState = iota
	// divided: a range boundary has cut the bucket, and its totals are a guess.
	divided
	// restored: the totals are from a checkpoint, and later events are being replayed.
	restored
	measured
)

func (c *contents) cost() int64 { return c.bytes + versionCost*c.versions }

// change is an applied event, without its value.
type change struct {
	key             []byte
	revision, bytes int64
	garbage, saved  int64
}

func changeOf(e *mvcc.Event) change {
	c := change{key: e.Kv.Key, revision: e.Revision, bytes: e.StoredBytes(), saved: int64(e.SavedBytes)}
	if e.Delete {
		c.garbage = 2
	} else if !e.Origin.Creates(e.Kv.Version) {
		c.garbage = 1
	}
	return c
}

// add counts an applied change, unless a scan or a replay has seen it.
func (b *bucket) add(c change) {
	b.latest = max(b.latest, c.revision)
	if c.revision > b.newest {
		b.firstApplied = cmp.Or(b.firstApplied, c.revision)
		b.count(c)
	}
}

func (b *bucket) count(c change) {
	b.versions++
	b.bytes += c.bytes
	b.saved += c.saved
	b.garbage += c.garbage
	b.largest = max(b.largest, c.bytes)
	b.latest = max(b.latest, c.revision)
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
	// gc may be nil.
	gc mvcc.GCStore
	// wasteful are the buckets with much garbage. They are reviewed when compaction changes.
	wasteful   []*bucket
	compaction uint64

	mu struct {
		sync.Mutex
		// buckets are in key order. The first starts at the empty key.
		buckets []*bucket
		scan    scanLog
		// segments are in key order too.
		segments []*segment
		// replaced are the spans that a snapshot has replaced, and whose buckets are not invalidated yet.
		replaced []rangepb.Span
		// review are the buckets for the next call of due.
		review []*bucket
		// While saving, unsaved has the starts of the buckets that differ from their rows.
		saving        bool
		unsaved       [][]byte
		unsavedEvents int
		// visited counts the buckets that ticks have looked at.
		visited int
	}
}

// scanLog records what happens to a bucket while it is scanned.
type scanLog struct {
	bucket  *bucket
	changes []change
	// spanDeleted is the revision of the last span deletion, or 0.
	spanDeleted int64
}

func newSizes(data Data, collector mvcc.GCStore, target int64) *sizes {
	s := &sizes{data: data, gc: collector, target: target}
	all := &segment{totals: totals{unmeasured: 1}}
	s.mu.segments = []*segment{all}
	s.mu.buckets = []*bucket{{start: []byte{}, segment: all}}
	s.reviewLocked(s.mu.buckets[0])
	return s
}

// updateLocked changes the contents of a bucket, and the sums of its segment with them.
func (s *sizes) updateLocked(b *bucket, update func()) {
	b.segment.count(b, -1)
	update()
	b.segment.count(b, 1)
	s.changedLocked(b)
}

func (s *sizes) changedLocked(b *bucket) {
	s.reviewLocked(b)
	s.markUnsavedLocked(b)
}

// retireLocked takes a bucket out of its segment. The caller removes it from the list.
func (s *sizes) retireLocked(b *bucket) {
	s.markUnsavedLocked(b)
	b.segment.count(b, -1)
	b.segment = nil
}

// endLocked returns the end of the bucket at an index, or nil for the last.
func (s *sizes) endLocked(at int) []byte {
	if at+1 == len(s.mu.buckets) {
		return nil
	}
	return s.mu.buckets[at+1].start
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
	s.mu.unsavedEvents += len(events)
	at := 0
	for i := range events {
		e := &events[i]
		if e.Span {
			s.deleteSpanLocked(e.Kv.Key, e.SpanEnd, e.Revision)
			for _, b := range overlapping(s.mu.buckets, e.Kv.Key, e.SpanEnd) {
				b.written.Add(e)
			}
			continue
		}
		c := changeOf(e)
		// The keys of a transaction are often neighbours.
		if end := s.endLocked(at); i == 0 || bytes.Compare(c.key, s.mu.buckets[at].start) < 0 || end != nil && bytes.Compare(c.key, end) >= 0 {
			at = find(s.mu.buckets, c.key)
		}
		b := s.mu.buckets[at]
		s.updateLocked(b, func() { b.add(c) })
		b.written.Add(e)
		if b == scan.bucket {
			scan.changes = append(scan.changes, c)
		}
	}
}

// deleteSpanLocked takes all versions in the buckets of a span deletion for garbage.
func (s *sizes) deleteSpanLocked(start, end []byte, revision int64) {
	for _, b := range overlapping(s.mu.buckets, start, end) {
		b.garbage = b.versions
		b.latest = max(b.latest, revision)
		s.changedLocked(b)
		if b == s.mu.scan.bucket {
			s.mu.scan.spanDeleted = revision
		}
	}
}

// noteReplaced takes a span whose versions a snapshot has replaced. It is safe at any time.
func (s *sizes) noteReplaced(span rangepb.Span) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.replaced = append(s.mu.replaced, span)
}

func (s *sizes) hasReplaced() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.replaced) > 0
}

// invalidateReplaced discards what is known of the replaced spans, and returns them.
func (s *sizes) invalidateReplaced() []rangepb.Span {
	s.mu.Lock()
	defer s.mu.Unlock()
	replaced := s.mu.replaced
	s.mu.replaced = nil
	for _, span := range replaced {
		for _, b := range overlapping(s.mu.buckets, span.Start, span.End) {
			s.updateLocked(b, func() { b.contents = contents{} })
		}
	}
	return replaced
}
