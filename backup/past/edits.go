package past

import (
	"bytes"
	"context"
	"encoding/binary"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/kube"
)

// Verdict says whether a change is one of those to undo.
type Verdict uint8

const (
	// Good changes stay.
	Good Verdict = iota
	// Mistaken changes are undone, unless a good one follows.
	Mistaken
	// Unknown changes may be either.
	Unknown
)

// edits sum up one key's changes.
type edits struct {
	key []byte
	// good is what the last good change left, which is nil after a delete. It is valid if hasGood is set.
	good    *mvccpb.KeyValue
	hasGood bool
	// since is the gravest verdict after the last good change, and anyMistaken covers the earlier ones too.
	since       Verdict
	anyMistaken bool
}

// GetKey implements keyed.
func (e *edits) GetKey() []byte { return e.key }

// A change is sorted by its escaped key, two zeros and its revision. Its row is a verdict, a lease, whether it is
// a put, and the value of a good put.
const editSuffixBytes, editHeaderBytes = 2 + 8, 1 + 8 + 1

var zero, escapedZero = []byte{0}, []byte{0, 0xff}

// edits returns the edits of each key that has some of the changes, in key order. Errors: ErrNotKept.
func (s *Source) edits(ctx context.Context, opts ChangesOptions, judge func(*Change) Verdict) func(visit func(*edits) error) error {
	return func(visit func(*edits) error) error {
		sorter := s.newSorter()
		defer sorter.Close()
		var key, row []byte
		opts.Values = true
		err := s.Changes(ctx, opts, func(c Change) error {
			verdict := judge(&c)
			key = binary.BigEndian.AppendUint64(append(append(key[:0], bytes.ReplaceAll(c.Key, zero, escapedZero)...), 0, 0), uint64(c.Revision))
			row = append(binary.BigEndian.AppendUint64(append(row[:0], byte(verdict)), uint64(c.Lease)), byte(min(c.Version, 1)))
			if verdict == Good {
				row = append(row, c.Value...)
			}
			return sorter.Add(key, row)
		})
		if err != nil {
			return err
		}
		var e *edits
		err = sorter.Each(func(key, row []byte) error {
			if key = bytes.ReplaceAll(key[:len(key)-editSuffixBytes], escapedZero, zero); e == nil || !bytes.Equal(key, e.key) {
				if e != nil {
					if err := visit(e); err != nil {
						return err
					}
				}
				e = &edits{key: key}
			}
			e.add(row)
			return nil
		})
		if err != nil || e == nil {
			return err
		}
		return visit(e)
	}
}

// add takes the row of the key's next change. A put during an object's deletion leaves nothing to go back to.
func (e *edits) add(row []byte) {
	verdict, isPut, value := Verdict(row[0]), row[9] == 1, row[editHeaderBytes:]
	switch {
	case verdict != Good:
		e.since, e.anyMistaken = max(e.since, verdict), e.anyMistaken || verdict == Mistaken
	case !isPut:
		e.since, e.good, e.hasGood = Good, nil, true
	case !kube.IsBeingDeleted(value):
		e.since, e.hasGood = Good, true
		e.good = &mvccpb.KeyValue{Key: e.key, Value: bytes.Clone(value), Lease: int64(binary.BigEndian.Uint64(row[1:]))}
	}
}
