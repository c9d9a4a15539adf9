package integrity

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// times are when something was last checked and when it last passed, in Unix nanoseconds by this
// node's clock. Zero is never.
type times struct{ checked, passed int64 }

func (x times) after(now time.Time, passed bool) times {
	if x.checked = now.UnixNano(); passed {
		x.passed = x.checked
	}
	return x
}

// part is the keys from start up to the next part.
type part struct {
	start []byte
	times
}

// ScrubJournal remembers when the keys of this node were checked. It goes by keys, so splits and merges
// do not concern it. It is safe for concurrent use.
type ScrubJournal struct {
	db    *pebble.DB
	guard func(write func() error) error
	// writing orders the writes and guards synced. It is apart from mu, so that the status never waits for the disk.
	writing sync.Mutex
	synced  time.Time
	mu      struct {
		sync.Mutex
		// parts are in key order, and the first has the empty key.
		parts  []part
		shared times
	}
}

// indexLocked returns the part that has a key.
func (j *ScrubJournal) indexLocked(key []byte) int {
	return sort.Search(len(j.mu.parts), func(i int) bool { return bytes.Compare(j.mu.parts[i].start, key) > 0 }) - 1
}

// overlapLocked returns the bounds of the parts that have keys of a span, which is not empty.
func (j *ScrubJournal) overlapLocked(s rangepb.Span) (first, end int) {
	first = j.indexLocked(s.Start)
	for end = first + 1; end < len(j.mu.parts) && s.Contains(j.mu.parts[end].start); {
		end++
	}
	return first, end
}

func (j *ScrubJournal) parts(s rangepb.Span) []part {
	j.mu.Lock()
	defer j.mu.Unlock()
	first, end := j.overlapLocked(s)
	parts := slices.Clone(j.mu.parts[first:end])
	parts[0].start = s.Start
	return parts
}

func (j *ScrubJournal) timesAt(key []byte) times {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.mu.parts[j.indexLocked(key)].times
}

func oldestPass(parts []part) int64 {
	return slices.MinFunc(parts, func(a, b part) int { return cmp.Compare(a.passed, b.passed) }).passed
}

// PassedUnixMilli returns the time since which every key of a span has passed, or 0 if some never has.
func (j *ScrubJournal) PassedUnixMilli(s rangepb.Span) int64 {
	return oldestPass(j.parts(s)) / int64(time.Millisecond)
}

// Record notes the check of a span.
func (j *ScrubJournal) Record(s rangepb.Span, now time.Time, passed bool) {
	j.write(now, func(b *pebble.Batch) (err error) {
		all := j.mu.parts
		first, end := j.overlapLocked(s)
		added := []part{{bytes.Clone(s.Start), times{passed: oldestPass(all[first:end])}.after(now, passed)}}
		if len(s.End) > 0 && (end == len(all) || !bytes.Equal(all[end].start, s.End)) {
			added = append(added, part{bytes.Clone(s.End), all[end-1].times})
		}
		if !bytes.Equal(all[first].start, s.Start) {
			first++
		}
		for _, p := range all[first:end] {
			err = errors.Join(err, b.Delete(partKey(p.start), nil))
		}
		for _, p := range added {
			err = errors.Join(err, stageTimes(b, partKey(p.start), p.times))
		}
		j.mu.parts = slices.Replace(all, first, end, added...)
		return err
	})
}

func (j *ScrubJournal) sharedTimes() times {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.mu.shared
}

func (j *ScrubJournal) recordShared(now time.Time, passed bool) {
	j.write(now, func(b *pebble.Batch) error {
		j.mu.shared = j.mu.shared.after(now, passed)
		return stageTimes(b, sharedKey, j.mu.shared)
	})
}
