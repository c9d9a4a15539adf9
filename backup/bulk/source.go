package bulk

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/backup/records"
	"github.com/hawser-kv/hawser/internal/scratch"
)

var errUnsorted = errors.New("the file has changed while it was imported")

// Scan visits records. Their bytes are valid during the call.
type Scan func(visit func(records.Record) error) error

// Source is the records of an import: all valid, in key order, and each key once.
type Source struct {
	// Keys counts them.
	Keys        int64
	first, last []byte
	scan        Scan
	// sorter is nil if the input itself is in order.
	sorter *scratch.Sorter
}

// NewSource reads a whole input, and sorts it in scratch space. One that is repeatable and in order, as an export is,
// needs no space, and is read again instead. The caller closes the result.
func NewSource(ctx context.Context, input Scan, repeatable bool, space scratch.Space) (*Source, error) {
	s := &Source{scan: input}
	err := errUnsorted
	if repeatable {
		err = s.measure(ctx)
	}
	if errors.Is(err, errUnsorted) {
		if err = s.sort(ctx, space); err == nil {
			err = s.measure(ctx)
		}
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Close frees the scratch space.
func (s *Source) Close() {
	if s.sorter != nil {
		_ = s.sorter.Close() // Only scratch space is at stake.
	}
}

func (s *Source) measure(ctx context.Context) error {
	s.Keys = 0
	return s.each(func(r records.Record) error {
		if s.Keys++; s.Keys == 1 {
			s.first = bytes.Clone(r.Key)
		}
		s.last = append(s.last[:0], r.Key...)
		return ctx.Err()
	})
}

// sort replaces the input with a sorted copy.
func (s *Source) sort(ctx context.Context, space scratch.Space) error {
	s.sorter = scratch.NewSorter(space, scratch.DefaultSortBytes)
	var stored []byte
	err := s.scan(func(r records.Record) error {
		stored = append(binary.AppendVarint(stored[:0], r.Line), r.Value...)
		return cmp.Or(ctx.Err(), s.sorter.Add(r.Key, stored))
	})
	s.scan = func(visit func(records.Record) error) error {
		return s.sorter.Each(func(key, stored []byte) error {
			line, size := binary.Varint(stored)
			return visit(records.Record{Key: key, Value: stored[size:], Line: line})
		})
	}
	return err
}

// each visits the records in order. It skips one that repeats another, and refuses a second value for a key.
func (s *Source) each(visit func(records.Record) error) error {
	var last records.Record
	return s.scan(func(r records.Record) error {
		switch order := bytes.Compare(r.Key, last.Key); {
		case order < 0:
			return errUnsorted
		case order > 0:
			last = records.Record{Key: append(last.Key[:0], r.Key...), Value: append(last.Value[:0], r.Value...), Line: r.Line}
			return visit(r)
		case !bytes.Equal(r.Value, last.Value):
			return fmt.Errorf("line %d: key %.200q has another value on line %d; keep only one", max(r.Line, last.Line), r.Key, min(r.Line, last.Line))
		}
		return nil
	})
}
