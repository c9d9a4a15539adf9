package stats

import (
	"bytes"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// replayStepRows is the number of index rows after which a step begins no further revision.
	replayStepRows = stepCost / versionCost
	// A replay reads the versions of its first exactPuts, and then of one in sampleEvery of each bucket.
	exactPuts   = 512
	sampleEvery = 64
)

// load reads the stored buckets, before any event is applied. It returns nil if there are none to be had.
func (c *checkpoint) load() *replay {
	revision, rows, err := readCheckpoint(c.DB)
	if err != nil || revision <= 0 {
		return nil
	}
	c.revision = revision
	c.sizes.restore(rows)
	return &replay{
		store: c.MVCC, sizes: c.sizes, from: revision, after: revision,
		pending: c.MVCC.PendingIn(nil, nil), samples: map[*bucket]*sample{},
	}
}

// restore makes the buckets from their rows. An interrupted round may have left gaps and overlaps.
func (s *sizes) restore(rows []bucketRow) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.saving = true
	all := s.mu.segments[0]
	for _, row := range rows {
		// The last bucket is unscanned, unless a row has reached the end of the keyspace.
		b := s.mu.buckets[len(s.mu.buckets)-1]
		order := bytes.Compare(row.Start, b.start)
		inverted := row.End != nil && bytes.Compare(row.End, row.Start) <= 0
		if order < 0 || inverted || b.state != unscanned || len(row.Totals) != len(b.storedTotals()) {
			s.mu.unsaved = append(s.mu.unsaved, row.Start)
			continue
		}
		if order > 0 {
			b = &bucket{start: row.Start, segment: all}
			s.mu.buckets = append(s.mu.buckets, b)
		}
		for i, total := range b.storedTotals() {
			*total = row.Totals[i]
		}
		b.state = restored
		b.newest = b.latest
		b.compaction = math.MaxUint64 // unlike any of this process
		if row.End != nil {
			s.mu.buckets = append(s.mu.buckets, &bucket{start: row.End, segment: all})
		}
	}
	all.totals = totals{}
	for _, b := range s.mu.buckets {
		all.count(b, 1)
		s.reviewLocked(b)
	}
}

// replay adds the events that followed a checkpoint to its buckets, from the revision index.
// Reading each version for its size would cost a block, so most sizes are guessed from samples.
type replay struct {
	store *mvcc.Store
	sizes *sizes
	// from is the revision of the checkpoint. The index is replayed up to after.
	from, after int64
	// pending are the span deletions that had not all their index rows at the start.
	pending []mvcc.PendingSpan
	puts    int
	samples map[*bucket]*sample
}

// sample is the state of one bucket in a replay.
type sample struct {
	// stored is the last change that its row counts.
	stored int64
	puts   int
	// bytes is the size of the version that was read last.
	bytes int64
}

// step replays some revisions, and reports whether the replay has ended.
func (r *replay) step() (done bool) {
	rows := 0
	done = true
	var b *bucket
	var x *sample
	err := r.store.PickEventsOf(nil, r.after, math.MaxInt64-1, mvcc.NoPrevious, func(row mvcc.EventRow) (want, more bool) {
		if rows >= replayStepRows && row.Revision != r.after {
			done = false
			return false, false
		}
		rows++
		r.after = row.Revision
		b, x = r.claim(row)
		return b != nil && !r.addUnread(b, x, row), true
	}, func(e mvcc.Event) error {
		x.bytes = e.StoredBytes()
		r.add(b, changeOf(&e), false)
		return nil
	})
	if err == nil && !done {
		return false
	}
	r.finish(err == nil)
	return true
}

// addUnread counts an event by its index row alone, unless it is to be a sample.
func (r *replay) addUnread(b *bucket, x *sample, row mvcc.EventRow) (added bool) {
	if row.Delete {
		e := mvcc.EventOf(mvcc.Effect{Key: row.Key, Tombstone: true}, row.Revision)
		r.add(b, changeOf(&e), false)
		return true
	}
	r.puts++
	x.puts++
	if r.puts <= exactPuts || x.puts%sampleEvery == 1 {
		return false
	}
	r.add(b, change{revision: row.Revision, bytes: x.bytes, garbage: 1}, true)
	return true
}

// add counts a change, which is taken to be compressed like the rest of its bucket.
func (r *replay) add(b *bucket, c change, guessed bool) {
	s := r.sizes
	s.mu.Lock()
	defer s.mu.Unlock()
	c.saved = int64(float64(c.bytes) * float64(b.saved) / float64(max(b.bytes, 1)))
	s.updateLocked(b, func() { b.count(c) })
	if guessed {
		b.guessed += b.largest
	} else if c.bytes >= mvcc.LargeRowBytes { // only its compression is a guess
		b.guessed += c.bytes
	}
}

// claim returns the bucket that lacks an event, or nil. Applied will not count that revision there any more.
func (r *replay) claim(row mvcc.EventRow) (*bucket, *sample) {
	s := r.sizes
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.mu.buckets[find(s.mu.buckets, row.Key)]
	if b.state != restored || b.firstApplied != 0 && row.Revision >= b.firstApplied {
		return nil, nil
	}
	x := r.samples[b]
	if x == nil {
		x = &sample{stored: b.newest}
		r.samples[b] = x
	}
	if row.Revision <= x.stored {
		return nil, nil
	}
	b.newest = row.Revision
	return b, x
}

// finish makes the restored buckets measured. Those whose events may be missing from the index
// become unscanned.
func (r *replay) finish(intact bool) {
	s := r.sizes
	thresholds := s.gc.Thresholds()
	s.mu.Lock()
	for _, p := range r.pending {
		s.deleteSpanLocked(p.Start, p.End, p.Revision)
	}
	buckets := slices.Clone(s.mu.buckets)
	s.mu.Unlock()
	at := 0
	s.eachLive(buckets, func(b *bucket) {
		end := s.endLocked(at)
		at++
		switch {
		case b.state != restored:
		case !intact || b.segment.foreign || thresholds.Hides(r.from, b.start, end):
			s.updateLocked(b, func() { b.contents = contents{} })
		default:
			b.state = measured
			b.segment.unmeasured--
			s.reviewLocked(b)
		}
	})
}
