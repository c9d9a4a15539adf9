package deposit

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
)

// Set has the deposits of one range. The zero value is empty.
type Set struct {
	byOwner map[Owner]Deposit
	bytes   int
}

// Get returns the deposit of an owner.
func (s *Set) Get(o Owner) (d Deposit, ok bool) {
	d, ok = s.byOwner[o]
	return d, ok
}

// Add keeps a deposit, whose effects nobody may change.
func (s *Set) Add(d Deposit) {
	if s.byOwner == nil {
		s.byOwner = make(map[Owner]Deposit)
	}
	s.Remove(d.Owner)
	s.byOwner[d.Owner] = d
	s.bytes += len(d.Effects)
}

// Remove drops the deposit of an owner, if there is one.
func (s *Set) Remove(o Owner) {
	s.bytes -= len(s.byOwner[o].Effects)
	delete(s.byOwner, o)
}

// Bytes returns the size of all effects.
func (s *Set) Bytes() int { return s.bytes }

// Owners returns all owners, ascending.
func (s *Set) Owners() []Owner { return slices.SortedFunc(maps.Keys(s.byOwner), Owner.compare) }

// Clone returns a copy that shares the effects. s may be nil.
func (s *Set) Clone() Set {
	if s == nil {
		return Set{}
	}
	return Set{maps.Clone(s.byOwner), s.bytes}
}

// Resolve returns the deposit that an encoded reference names, if the set has it.
func (s *Set) Resolve(reference []byte) (Deposit, error) {
	r, err := DecodeReference(reference)
	if err != nil {
		return Deposit{}, err
	}
	d, ok := s.Get(r.Owner)
	if !ok {
		return Deposit{}, fmt.Errorf("%w: owner %v", ErrMissing, r.Owner)
	}
	return d, nil
}

// ErrMissing means that a reference names a deposit which a set lacks.
var ErrMissing = errors.New("deposit: missing (I9)")

// rowFormat is the version of a deposit's row. It is among the group's rows, so snapshots carry it and
// it is erased with the replica.
const rowFormat = 1

var rows = durable.Rows{Format: rowFormat, BigEndian: true, Corrupt: ErrMalformed}

func rowKey(rangeID uint64, o Owner) []byte {
	return o.append(durable.GroupKey(rangeID, durable.KindState))
}

// WriteRow stores a deposit.
func WriteRow(b *pebble.Batch, rangeID uint64, d Deposit) error {
	key := rowKey(rangeID, d.Owner)
	return b.Set(key, rows.Seal(d.Append(rows.Begin(nil)), 0, key), nil)
}

// DeleteRow removes a stored deposit.
func DeleteRow(b *pebble.Batch, rangeID uint64, o Owner) error {
	return b.Delete(rowKey(rangeID, o), nil)
}

// Load reads the stored deposits of a range. The error of a damaged row wraps ErrMalformed.
func Load(r pebble.Reader, rangeID uint64) (s Set, err error) {
	err = pebblerow.Visit(r, durable.GroupKey(rangeID, durable.KindState), durable.GroupKey(rangeID, durable.KindState+1), func(key, row []byte) error {
		payload, err := rows.Open("deposit row", key, row)
		if err != nil {
			return err
		}
		d, err := Decode(bytes.Clone(payload))
		s.Add(d)
		return err
	})
	if err != nil {
		return Set{}, err
	}
	return s, nil
}
