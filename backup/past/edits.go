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

// judged is a change with its verdict. It lacks the size, and has the value only of a good put.
type judged struct {
	Change
	verdict Verdict
}

// GetKey implements keyed.
func (j *judged) GetKey() []byte { return j.Key }

// A change is sorted by its escaped key, two zeros and its revision. Its row is a verdict, a lease, a version, and
// the value of a good put.
const editSuffixBytes, editHeaderBytes = 2 + 8, 1 + 8 + 8

var zero, escapedZero = []byte{0}, []byte{0, 0xff}

// changesByKey returns some changes in key order, and each key's oldest first. A value is valid during its visit.
// Errors: ErrNotKept.
func (s *Source) changesByKey(ctx context.Context, opts ChangesOptions, judge func(*Change) Verdict) func(visit func(*judged) error) error {
	return func(visit func(*judged) error) error {
		sorter := s.newSorter()
		defer sorter.Close()
		var key, row []byte
		opts.Values = true
		err := s.Changes(ctx, opts, func(c Change) error {
			verdict := judge(&c)
			key = binary.BigEndian.AppendUint64(append(append(key[:0], bytes.ReplaceAll(c.Key, zero, escapedZero)...), 0, 0), uint64(c.Revision))
			row = binary.BigEndian.AppendUint64(append(row[:0], byte(verdict)), uint64(c.Lease))
			row = binary.BigEndian.AppendUint64(row, uint64(c.Version))
			if verdict == Good {
				row = append(row, c.Value...)
			}
			return sorter.Add(key, row)
		})
		if err != nil {
			return err
		}
		return sorter.Each(func(key, row []byte) error {
			return visit(&judged{verdict: Verdict(row[0]), Change: Change{
				Key: bytes.ReplaceAll(key[:len(key)-editSuffixBytes], escapedZero, zero), Revision: int64(binary.BigEndian.Uint64(key[len(key)-8:])),
				Lease: int64(binary.BigEndian.Uint64(row[1:])), Version: int64(binary.BigEndian.Uint64(row[9:])), Value: row[editHeaderBytes:],
			}})
		})
	}
}

// edits returns the edits of each key that has some of the changes, in key order. Errors: ErrNotKept.
func (s *Source) edits(ctx context.Context, opts ChangesOptions, judge func(*Change) Verdict) func(visit func(*edits) error) error {
	return func(visit func(*edits) error) error {
		var e *edits
		err := s.changesByKey(ctx, opts, judge)(func(c *judged) error {
			if e == nil || !bytes.Equal(c.Key, e.key) {
				if e != nil {
					if err := visit(e); err != nil {
						return err
					}
				}
				e = &edits{key: c.Key}
			}
			e.add(c)
			return nil
		})
		if err != nil || e == nil {
			return err
		}
		return visit(e)
	}
}

// add takes the key's next change. A put during an object's deletion leaves nothing to go back to.
func (e *edits) add(c *judged) {
	switch {
	case c.verdict != Good:
		e.since, e.anyMistaken = max(e.since, c.verdict), e.anyMistaken || c.verdict == Mistaken
	case c.IsDelete():
		e.since, e.good, e.hasGood = Good, nil, true
	case !kube.IsBeingDeleted(c.Value):
		e.since, e.hasGood = Good, true
		e.good = &mvccpb.KeyValue{Key: e.key, Value: bytes.Clone(c.Value), Lease: c.Lease, ModRevision: c.Revision}
	}
}
