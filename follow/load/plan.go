package load

import (
	"bytes"
	"encoding/binary"
	"errors"
	"iter"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
)

// phase orders the edits of one revision.
type phase byte

const (
	// before adds a version ahead of the snapshot's version at the edit's place.
	before phase = iota
	// instead leaves out the snapshot's version at the edit's place or, with placeholder, applies it as an imported
	// one, which needs no predecessor.
	instead
	// after adds a version behind all that the snapshot has in the edit's revision.
	after
)

// edit is one difference between the snapshot's versions and those that a load applies. An added
// version is a tombstone or a placeholder: an empty version 1.
type edit struct {
	mvcc.Place
	phase       phase
	placeholder bool
	key         []byte
}

// version returns what the edit adds.
func (e *edit) version(sub uint32) mvcc.Version {
	v := mvcc.Version{Place: mvcc.Place{Revision: e.Revision, Sub: sub}, Key: e.key, Tombstone: !e.placeholder}
	if e.placeholder {
		v.CreateRevision, v.Number = e.Revision, 1
	}
	return v
}

// plan sorts edits by revision, phase and sub-revision, then tombstones first, and then by key.
type plan struct {
	sorter *scratch.Sorter
	// through is the last revision that is to be applied.
	through int64
	record  []byte
}

// add keeps an edit, unless a later part of the load makes it.
func (p *plan) add(e edit) error {
	if e.Revision > p.through {
		return nil
	}
	r := append(binary.BigEndian.AppendUint64(p.record[:0], uint64(e.Revision)), byte(e.phase))
	r = append(binary.BigEndian.AppendUint32(r, e.Sub), 0)
	if e.placeholder {
		r[len(r)-1] = 1
	}
	p.record = append(r, e.key...)
	return p.sorter.Add(p.record, nil)
}

// edits yields the edits in order. If it yields an error, that is the last item.
func (p *plan) edits() iter.Seq2[edit, error] {
	errStopped := errors.New("stopped")
	return func(yield func(edit, error) bool) {
		err := p.sorter.Each(func(r, _ []byte) error {
			place := mvcc.Place{Revision: int64(binary.BigEndian.Uint64(r)), Sub: binary.BigEndian.Uint32(r[9:])}
			if !yield(edit{Place: place, phase: phase(r[8]), placeholder: r[13] == 1, key: bytes.Clone(r[14:])}, nil) {
				return errStopped
			}
			return nil
		})
		if err != nil && err != errStopped {
			yield(edit{}, err)
		}
	}
}
