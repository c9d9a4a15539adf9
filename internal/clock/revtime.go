package clock

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"sort"
)

// Mark says that Revision was the newest one at some instant of the millisecond before a date.
type Mark struct{ UnixMs, Revision int64 }

// Marks ascend in time, and their revisions never fall. Between two marks with one revision, nothing was written.
type Marks []Mark

const (
	secondMs = 1000
	minuteMs = 60 * secondMs
	hourMs   = 60 * minuteMs
	dayMs    = 24 * hourMs
	// maxMarks is reached after about ten years of writes at the earliest.
	maxMarks = 1 << 14
)

// cellMs returns the resolution for marks of an age. A cell keeps its first and its last mark.
func cellMs(ageMs int64) int64 {
	switch {
	case ageMs <= hourMs:
		return 1
	case ageMs <= dayMs:
		return minuteMs
	case ageMs <= 30*dayMs:
		return hourMs
	}
	return dayMs
}

// Add appends a mark and thins the older ones, in place. It also removes the marks that contradict the new
// one, because a clock was set back or a follower has reloaded. dropped is told each removed mark.
func (all *Marks) Add(m Mark, dropped func(Mark)) {
	old := *all
	for n := len(old); n > 0 && (old[n-1].UnixMs >= m.UnixMs || old[n-1].Revision > m.Revision); n-- {
		dropped(old[n-1])
		old = old[:n-1]
	}
	kept := old[:0]
	for i, x := range old {
		cell := cellMs(m.UnixMs - x.UnixMs)
		inner := len(kept) > 0 && i+1 < len(old) && old[i+1].UnixMs-kept[len(kept)-1].UnixMs < cell &&
			kept[len(kept)-1].UnixMs/cell == old[i+1].UnixMs/cell
		if inner || i == 0 && len(old) >= maxMarks {
			dropped(x)
			continue
		}
		kept = append(kept, x)
	}
	*all = append(kept, m)
}

// RevisionAt returns the bounds of the revision that was the newest at a date. Each is 0 if no mark gives it.
func (all Marks) RevisionAt(unixMs int64) (earliest, latest int64) {
	// A mark of that very date precedes it, so more revisions may have followed.
	i := sort.Search(len(all), func(i int) bool { return all[i].UnixMs > unixMs })
	if i < len(all) {
		latest = all[i].Revision
	}
	if i > 0 {
		earliest = all[i-1].Revision
	}
	return earliest, latest
}

// DateOf returns the dates between which a revision was assigned. Each is 0 if no mark gives it.
func (all Marks) DateOf(revision int64) (afterUnixMs, byUnixMs int64) {
	i := all.firstAtOrAbove(revision)
	if i > 0 {
		afterUnixMs = all[i-1].UnixMs
	}
	if i < len(all) {
		byUnixMs = all[i].UnixMs
	}
	return afterUnixMs, byUnixMs
}

func (all Marks) firstAtOrAbove(revision int64) int {
	return sort.Search(len(all), func(i int) bool { return all[i].Revision >= revision })
}

// Between returns the marks of the revisions from first to last. The result shares their memory.
func (all Marks) Between(first, last int64) Marks {
	all = all[all.firstAtOrAbove(first):]
	return all[:sort.Search(len(all), func(i int) bool { return all[i].Revision > last })]
}

// UnionOfMarks joins the marks of one history from several sources, in place. Where two contradict each other,
// that of the higher revision stays.
func UnionOfMarks(marks []Mark) Marks {
	slices.SortFunc(marks, func(a, b Mark) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(a.UnixMs, b.UnixMs))
	})
	first := len(marks)
	for _, m := range slices.Backward(marks) {
		if first == len(marks) || m.UnixMs < marks[first].UnixMs {
			first--
			marks[first] = m
		}
	}
	return marks[first:]
}

// Encode returns each mark's difference from the one before it, as two varints.
func (all Marks) Encode() (encoded []byte) {
	var last Mark
	for _, m := range all {
		encoded = binary.AppendVarint(encoded, m.UnixMs-last.UnixMs)
		encoded = binary.AppendVarint(encoded, m.Revision-last.Revision)
		last = m
	}
	return encoded
}

var errInvalidMarks = errors.New("the times of revisions are truncated or out of order")

// DecodeMarks is the inverse of Encode. Dates and revisions must be above zero.
func DecodeMarks(encoded []byte) (all Marks, _ error) {
	var last Mark
	for len(encoded) > 0 {
		elapsed, n := binary.Varint(encoded)
		if n <= 0 {
			return nil, errInvalidMarks
		}
		revisions, k := binary.Varint(encoded[n:])
		m := Mark{last.UnixMs + elapsed, last.Revision + revisions}
		if k <= 0 || m.UnixMs <= last.UnixMs || m.Revision < max(last.Revision, 1) {
			return nil, errInvalidMarks
		}
		all, last, encoded = append(all, m), m, encoded[n+k:]
	}
	return all, nil
}
