package counts

import (
	"bytes"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// invalidSpans are the spans whose counts are not those of their keys. Each has a
// row in the engine from before its keys change until the batch with the new counts.
// No span is here twice.
type invalidSpans struct{ open []span }

// begin opens s, and stages its row.
func (v *invalidSpans) begin(b *pebble.Batch, s span) error {
	if !slices.ContainsFunc(v.open, s.equal) {
		v.open = append(v.open, s)
	}
	return b.Set(invalidKey(s), invalidRow, nil)
}

// end closes the spans that s covers. It stages the removal of their rows unless b is nil.
func (v *invalidSpans) end(b *pebble.Batch, s span) (err error) {
	v.open = slices.DeleteFunc(v.open, func(o span) bool {
		if s.covers(o) && b != nil {
			err = errors.Join(err, b.Delete(invalidKey(o), nil))
		}
		return s.covers(o)
	})
	return err
}

// has says whether key lies in an open span.
func (v *invalidSpans) has(key []byte) bool {
	return slices.ContainsFunc(v.open, func(s span) bool { return s.holds(key) })
}

// cut cuts s along the open spans; both results ascend.
func (v *invalidSpans) cut(s span) (valid, invalid []span) {
	list := slices.Clone(v.open)
	slices.SortFunc(list, func(a, b span) int { return bytes.Compare(a.start, b.start) })
	at := s.start
	for _, o := range list {
		lo, hi := o.start, o.end
		if bytes.Compare(lo, at) < 0 {
			lo = at
		}
		if endBefore(s.end, hi) {
			hi = s.end
		}
		if hi != nil && bytes.Compare(lo, hi) >= 0 || s.end != nil && bytes.Compare(lo, s.end) >= 0 {
			continue
		}
		if bytes.Compare(at, lo) < 0 {
			valid = append(valid, span{at, lo})
		}
		invalid = append(invalid, span{lo, hi})
		if hi == nil || sameEnd(hi, s.end) {
			return valid, invalid
		}
		at = hi
	}
	return append(valid, span{at, s.end}), invalid
}
