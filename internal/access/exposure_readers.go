package access

import (
	"bytes"
	"cmp"
	"slices"
)

// Readers tells who may read each of a series of ascending keys.
type Readers struct {
	// ahead start after the last key, in order. open cover it, and oldest has one of those for each user.
	ahead, open, oldest []Grant
	// end is the lowest end in open, or nil.
	end []byte
}

// NewReaders takes over the grants. Those without a date count as made at the revision undated.
func NewReaders(grants []Grant, undated int64) *Readers {
	for i, g := range grants {
		if g.Undated {
			grants[i].Since = max(g.Since, undated)
		}
	}
	slices.SortStableFunc(grants, func(a, b Grant) int { return bytes.Compare(a.Start, b.Start) })
	return &Readers{ahead: grants}
}

// Of returns each user's oldest grant for a key, by name. The result is valid until the next call.
func (r *Readers) Of(key []byte) []Grant {
	passed := func(end []byte) bool { return end != nil && bytes.Compare(end, key) <= 0 }
	changed := passed(r.end)
	for len(r.ahead) > 0 && bytes.Compare(r.ahead[0].Start, key) <= 0 {
		r.open, r.ahead, changed = append(r.open, r.ahead[0]), r.ahead[1:], true
	}
	if !changed {
		return r.oldest
	}
	r.open, r.end = slices.DeleteFunc(r.open, func(g Grant) bool { return passed(g.End) }), nil
	for _, g := range r.open {
		if r.end == nil || g.End != nil && bytes.Compare(g.End, r.end) < 0 {
			r.end = g.End
		}
	}
	slices.SortStableFunc(r.open, func(a, b Grant) int { return cmp.Or(cmp.Compare(a.User, b.User), cmp.Compare(a.Since, b.Since)) })
	r.oldest = slices.CompactFunc(append(r.oldest[:0], r.open...), func(a, b Grant) bool { return a.User == b.User })
	return r.oldest
}

// Include reports whether a user may read a key.
func (r *Readers) Include(user string, key []byte) bool {
	_, found := slices.BinarySearchFunc(r.Of(key), user, func(g Grant, user string) int { return cmp.Compare(g.User, user) })
	return found
}
