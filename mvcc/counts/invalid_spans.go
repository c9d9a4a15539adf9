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

// end closes the spans that s covers. It stages the removal of their rows.
func (v *invalidSpans) end(b *pebble.Batch, s span) (err error) {
	v.open = slices.DeleteFunc(v.open, func(o span) bool {
		if s.covers(o) {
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
	for _, o := range list {
		if o = s.within(o.start, o.end); !o.holds(o.start) {
			continue
		}
		if bytes.Compare(s.start, o.start) < 0 {
			valid = append(valid, span{s.start, o.start})
		}
		invalid = append(invalid, o)
		if sameEnd(o.end, s.end) {
			return valid, invalid
		}
		s.start = o.end
	}
	return append(valid, s), invalid
}
