package mvcc

import (
	"bytes"
	"fmt"
	"iter"
	"math"
	"sort"
	"strings"
)

// The code in gc*.go describes the removal of history by span (R9): the GC threshold of each key, how the
// thresholds are stored, and the interface between a store and its compactor. It decides nothing
// about when a threshold may rise.

// UnboundedThreshold is above every revision.
const UnboundedThreshold = math.MaxInt64

// Thresholds gives each key a revision. It is immutable, and the zero value gives every key 0.
// In all spans of this package, an empty end is that of the keyspace.
type Thresholds struct {
	// steps is nil if all keys have the same revision. Otherwise the first starts at the empty key,
	// the starts ascend, and neighbours differ in their revisions.
	steps           []step
	lowest, highest int64
}

type step struct {
	start    []byte
	revision int64
}

// ThresholdSpan is the keys of [Start, End), which share a revision.
type ThresholdSpan struct {
	Start, End []byte
	Revision   int64
}

// UniformThresholds gives every key the same revision.
func UniformThresholds(revision int64) Thresholds {
	return Thresholds{lowest: revision, highest: revision}
}

// ThresholdsWithin gives the keys of [start, end) one revision, and all others another.
func ThresholdsWithin(start, end []byte, inside, outside int64) Thresholds {
	if len(end) > 0 && bytes.Compare(start, end) >= 0 {
		return UniformThresholds(outside)
	}
	return ThresholdsOf([]ThresholdSpan{{bytes.Clone(start), bytes.Clone(end), inside}}, outside)
}

// ThresholdsOf gives the keys of spans their revisions, and all others another. The spans are in key order,
// apart and not empty, and their keys are not modified afterwards.
func ThresholdsOf(spans []ThresholdSpan, outside int64) Thresholds {
	b := thresholdsBuilder{{nil, outside}}
	for _, s := range spans {
		if b.add(s.Start, s.Revision); len(s.End) > 0 {
			b.add(s.End, outside)
		}
	}
	return b.thresholds()
}

// thresholdsBuilder takes steps in key order. A step replaces an earlier one with the same start.
type thresholdsBuilder []step

func (b *thresholdsBuilder) add(start []byte, revision int64) {
	if n := len(*b); n > 0 && bytes.Equal((*b)[n-1].start, start) {
		*b = (*b)[:n-1]
	}
	if n := len(*b); n == 0 || (*b)[n-1].revision != revision {
		*b = append(*b, step{start, revision})
	}
}

func (b thresholdsBuilder) thresholds() Thresholds {
	t := UniformThresholds(b[0].revision)
	if len(b) > 1 {
		t.steps = b
	}
	for _, s := range b {
		t.lowest, t.highest = min(t.lowest, s.revision), max(t.highest, s.revision)
	}
	return t
}

// index returns the step of a key, or -1 if there are none.
func (t Thresholds) index(key []byte) int {
	return sort.Search(len(t.steps), func(i int) bool { return bytes.Compare(t.steps[i].start, key) > 0 }) - 1
}

// At returns the revision of a key.
func (t Thresholds) At(key []byte) int64 {
	if t.steps == nil {
		return t.lowest
	}
	return t.steps[t.index(key)].revision
}

// Spans visits the parts of [start, end) in key order. Their keys must not be modified.
func (t Thresholds) Spans(start, end []byte) iter.Seq[ThresholdSpan] {
	return func(yield func(ThresholdSpan) bool) {
		if len(end) == 0 {
			end = nil
		}
		rest := ThresholdSpan{start, end, t.At(start)}
		for i := t.index(start) + 1; i < len(t.steps) && !emptyInterval(t.steps[i].start, end); i++ {
			if !yield(ThresholdSpan{rest.Start, t.steps[i].start, rest.Revision}) {
				return
			}
			rest.Start, rest.Revision = t.steps[i].start, t.steps[i].revision
		}
		yield(rest)
	}
}

// Highest returns the highest revision in [start, end).
func (t Thresholds) Highest(start, end []byte) int64 {
	if t.steps == nil || len(start)+len(end) == 0 {
		return t.highest
	}
	highest := t.lowest
	for s := range t.Spans(start, end) {
		highest = max(highest, s.Revision)
	}
	return highest
}

// Lowest returns the lowest revision in [start, end).
func (t Thresholds) Lowest(start, end []byte) int64 {
	if t.steps == nil || len(start)+len(end) == 0 {
		return t.lowest
	}
	lowest := t.highest
	for s := range t.Spans(start, end) {
		lowest = min(lowest, s.Revision)
	}
	return lowest
}

// Hides reports whether a revision is below that of some key in [start, end).
func (t Thresholds) Hides(revision int64, start, end []byte) bool {
	return revision < t.highest && revision < t.Highest(start, end)
}

// HidesKey reports whether a revision is below that of a key.
func (t Thresholds) HidesKey(revision int64, key []byte) bool {
	return revision < t.highest && revision < t.At(key)
}

// Exceeds reports whether some key has a higher revision than in other.
func (t Thresholds) Exceeds(other Thresholds) bool {
	for s := range t.Spans(nil, nil) {
		if s.Revision > other.lowest && s.Revision > other.Lowest(s.Start, s.End) {
			return true
		}
	}
	return false
}

// CombineThresholds gives each key the result of f for its revisions in a and b.
func CombineThresholds(a, b Thresholds, f func(a, b int64) int64) Thresholds {
	if a.steps == nil && b.steps == nil {
		return UniformThresholds(f(a.lowest, b.lowest))
	}
	out := make(thresholdsBuilder, 0, len(a.steps)+len(b.steps))
	x, y, revX, revY := a.steps, b.steps, a.lowest, b.lowest
	for len(x)+len(y) > 0 {
		var start []byte
		if len(y) == 0 || len(x) > 0 && bytes.Compare(x[0].start, y[0].start) <= 0 {
			start, revX, x = x[0].start, x[0].revision, x[1:]
		} else {
			start, revY, y = y[0].start, y[0].revision, y[1:]
		}
		out.add(start, f(revX, revY))
	}
	return out.thresholds()
}

// MaxThresholds gives each key its highest revision among all, or 0 if there are none.
func MaxThresholds(all ...Thresholds) Thresholds {
	return foldThresholds(all, 0, func(a, b int64) int64 { return max(a, b) })
}

// MinThresholds gives each key its lowest revision among all, or UnboundedThreshold if there are none.
func MinThresholds(all ...Thresholds) Thresholds {
	return foldThresholds(all, UnboundedThreshold, func(a, b int64) int64 { return min(a, b) })
}

// foldThresholds combines by halves, so that n spans take n log n steps.
func foldThresholds(all []Thresholds, none int64, f func(a, b int64) int64) Thresholds {
	switch len(all) {
	case 0:
		return UniformThresholds(none)
	case 1:
		return all[0]
	}
	return CombineThresholds(foldThresholds(all[:len(all)/2], none, f), foldThresholds(all[len(all)/2:], none, f), f)
}

func (t Thresholds) String() string {
	if t.steps == nil {
		return fmt.Sprint(t.lowest)
	}
	var out []string
	for _, s := range t.steps {
		out = append(out, fmt.Sprintf("%q:%d", s.start, s.revision))
	}
	return "{" + strings.Join(out, " ") + "}"
}
