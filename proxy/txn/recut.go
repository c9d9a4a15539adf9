package txn

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// errMisfit: what should take the place of participants does not cover the same
// keys in the same order. A range that was merged with one that is latched
// already is such a case; the attempt begins again.
var errMisfit = errors.New("txn: newer ranges do not fit")

// CheckRecut checks that newer participants can take the place of parts[index:], while the latches of those
// before stay. They must cover exactly the same accesses, and lie after what is latched. They may be the
// same ones again.
func CheckRecut(parts []Participant, index int, newer []Participant) error {
	var last *Participant
	if index > 0 {
		last = &parts[index-1]
	}
	if err := checkOrder(last, newer); err != nil {
		return err
	}
	return checkSameAccesses(parts[index:], newer)
}

// checkOrder checks that participants come one after the other, the first after
// last if that is not nil.
func checkOrder(last *Participant, parts []Participant) error {
	if len(parts) == 0 {
		return fmt.Errorf("%w: no participants", errMisfit)
	}
	for i := range parts {
		p := &parts[i]
		if last != nil && last.span().Overlaps(rangepb.Span{Start: p.Start}) {
			return fmt.Errorf("%w: %v does not come after %v", errMisfit, p, last)
		}
		last = p
	}
	return nil
}

// checkSameAccesses checks that what the participants touch is the same, however
// it is cut: a key that only one side has would be evaluated without a latch, or
// latched in vain.
func checkSameAccesses(old, parts []Participant) error {
	for _, write := range []bool{true, false} {
		if a, b := touched(old, write), touched(parts, write); !slices.EqualFunc(a, b, sameSpan) {
			return fmt.Errorf("%w: %d spans (write: %v) became %d others", errMisfit, len(a), write, len(b))
		}
	}
	return nil
}

func sameSpan(a, b mvcc.Access) bool {
	return bytes.Equal(a.Start, b.Start) && bytes.Equal(a.End, b.End) && (a.End == nil) == (b.End == nil)
}

// touched returns the keys that participants write, or read, as the fewest spans
// in key order.
func touched(parts []Participant, write bool) (spans []mvcc.Access) {
	for i := range parts {
		for _, s := range parts[i].Spans {
			if s.Write == write {
				spans = append(spans, s)
			}
		}
	}
	slices.SortFunc(spans, func(a, b mvcc.Access) int { return bytes.Compare(a.Start, b.Start) })
	joined := spans[:0]
	for _, s := range spans {
		if n := len(joined); n > 0 {
			last := &joined[n-1]
			if last.End == nil || bytes.Compare(s.Start, last.End) <= 0 {
				if last.End != nil && (s.End == nil || bytes.Compare(s.End, last.End) > 0) {
					last.End = s.End
				}
				continue
			}
		}
		joined = append(joined, s)
	}
	return joined
}
