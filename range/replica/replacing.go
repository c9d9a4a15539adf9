package replica

import (
	"bytes"
	"errors"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// Steady makes the checks of View and then calls read, for whose view of the engine they
// hold. If a snapshot was put in the place of a range's data meanwhile, what read has seen
// or failed with is worth nothing: what is published of a range grows, but its data may
// have become less. Then Steady calls again, unless that is nil, and begins anew.
func (r *Readers) Steady(pieces []rangepb.Piece, read, again func() error) error {
	for {
		replacements := r.replacements.Load()
		if err := r.Check(pieces...); err != nil {
			return err
		}
		err := read()
		if r.replacements.Load() == replacements {
			return err
		}
		if again != nil {
			if err := again(); err != nil {
				return err
			}
		}
	}
}

// Replacing says that the data of a range will be replaced by a snapshot, or removed. Until
// Replaced nobody reads it here: who asks waits, or goes elsewhere.
func (r *Readers) Replacing(rangeID uint64) error {
	if _, err := r.state(rangeID); shortage.Is(err) {
		return err
	}
	// One that has no replica yet is registered, too: it will have one before all that
	// belongs to it is there.
	s := r.begin(rangeID, nil)
	r.mu.Lock()
	defer r.mu.Unlock()
	s.replacing.Store(true)
	r.whole.Store(false)
	r.changedLocked()
	r.replacements.Add(1)
	return nil
}

// Replacements counts the calls of Replacing: while it stays the same, what Have said holds
// for a view of the engine that was opened afterwards.
func (r *Readers) Replacements() int64 { return r.replacements.Load() }

// Replaced publishes what the rows of a range say, after Replacing, whatever became of the
// snapshot or removal. It returns them, ErrNoReplica if there are none, or ErrFailed if they are
// damaged. After a shortage nobody reads the range, and Replaced is called again.
func (r *Readers) Replaced(rangeID uint64) (Saved, error) {
	saved, err := r.load(rangeID)
	switch {
	case errors.Is(err, ErrNoReplica):
		s := r.begin(rangeID, nil)
		r.mu.Lock()
		if s.desc.Swap(nil) != nil {
			r.mu.removals++
		}
		r.mu.Unlock()
		s.replacing.Store(false)
		r.refuseIfMerged(s)
		r.drop(s)
	case err == nil:
		s := r.begin(rangeID, &saved)
		s.set(saved.Descriptor, saved.Resolved) // First, because nobody may read what is there now with the span of before.
		s.replacing.Store(false)
		s.release(saved.Resolved, true)
		r.mu.Lock()
		r.changedLocked()
		r.mu.Unlock()
	}
	return saved, err
}

// Spans returns the spans of the replicas that are here, by their ranges, of one moment: a
// key that a split moves belongs to one of the two. They must be known (Know).
func (r *Readers) Spans() map[uint64]rangepb.Span {
	// The right range of a split becomes known under the lock, and before the left one's
	// span is published.
	r.mu.RLock()
	defer r.mu.RUnlock()
	spans := make(map[uint64]rangepb.Span, len(r.mu.ranges))
	for id, s := range r.mu.ranges { // in any order
		if d := s.desc.Load(); d != nil {
			spans[id] = d.Span()
		}
	}
	return spans
}

// Have reports whether the replicas that are here have all keys of the spans. A node lacks
// keys for a while when a snapshot is younger than a split that the replica of before had
// not applied, and while a snapshot is being put in place; or for ever, if others have them.
func (r *Readers) Have(spans []rangepb.Span) bool {
	if r.whole.Load() {
		return true
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	here := r.here.Load()
	if here == nil {
		var all []rangepb.Span
		for _, s := range r.mu.ranges { // in any order: Union sorts
			if d := s.desc.Load(); d != nil && !s.replacing.Load() && !s.retired.Load() {
				all = append(all, d.Span())
			}
		}
		here = new(rangepb.Union(all))
		r.here.Store(here)
		if covers(*here, rangepb.Span{}) {
			r.whole.Store(true)
		}
	}
	return !slices.ContainsFunc(spans, func(s rangepb.Span) bool { return !s.IsEmpty() && !covers(*here, s) })
}

// changedLocked says that a range began here, or that its data is or was being replaced: r.mu
// is held for writing. Splits move keys between replicas that are here.
func (r *Readers) changedLocked() { r.here.Store(nil) }

// covers reports whether a result of rangepb.Union has all keys of a span.
func covers(union []rangepb.Span, span rangepb.Span) bool {
	after := sort.Search(len(union), func(i int) bool { return bytes.Compare(union[i].Start, span.Start) > 0 })
	return after > 0 && union[after-1].Covers(span)
}

// Know makes a replica that is here known. One that is damaged stays unknown: nobody will
// apply anything to it.
func (r *Readers) Know(rangeID uint64) error {
	if _, err := r.state(rangeID); shortage.Is(err) {
		return err
	}
	return nil
}
