package mvcc

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/pebblerow"
)

// ErrReindexing refuses to read events while the revision index is being rebuilt.
var ErrReindexing = errors.New("mvcc: the revision index is being rebuilt")

const (
	// A walk pauses after reindexPauseBytes, and takes a new iterator after reindexPinBytes so that
	// it pins no files for long.
	reindexPauseBytes = 64 << 10
	reindexPinBytes   = 16 << 20
)

// Reindexer checks and rebuilds the revision index of a store that serves. Only one may work at a time.
type Reindexer struct {
	Store *Store
	// Pause is called between steps. Its error ends the work.
	Pause func() error
}

// Reindexing reports whether the revision index is incomplete. GC.StepPass makes no progress meanwhile.
func (s *Store) Reindexing() bool { return s.reader.reindexing() }

func (r *reader) reindexing() bool { return r.indexEpoch.Load()%2 == 1 }

// indexIntactSince reports whether the index has been complete ever since indexEpoch had a value.
func (r *reader) indexIntactSince(epoch uint64) bool {
	return epoch%2 == 0 && r.indexEpoch.Load() == epoch
}

// Check reads the whole revision index, and returns the first error.
func (x Reindexer) Check() error { return checkIndex(x.Store.db, x.Pause) }

// Rebuild is RebuildIndex beside writes. An event commits with its version, so it either survives
// the excise or is derived after it. If Rebuild fails once the old index is gone, Reindexing stays
// true, and Open fails, until a rebuild has succeeded.
func (x Reindexer) Rebuild(e Exciser) error {
	s := x.Store
	if err := rebuildIndex(s.db, e, x.Pause, func() {
		s.compaction.Lock() // no step is in flight
		defer s.compaction.Unlock()
		s.reader.indexEpoch.Or(1)
	}); err != nil {
		return err
	}
	s.compaction.again(nil, nil)
	s.reader.indexEpoch.Add(1)
	return nil
}

// hasVersionAt is the slow way to learn whether [start, end) has an event at a place.
func hasVersionAt(r pebble.Reader, start, end []byte, at Place) (has bool, err error) {
	lower, upper := VersionSpan(start, end)
	err = walkRows(r, lower, upper, nil, func(key, _ []byte) error {
		_, rev, sub, ok := splitVersionKey(key)
		has = has || ok && at == Place{rev, sub}
		return nil
	})
	return has, err
}

// walkRows visits the rows of [lower, upper) but for head rows. It sees no single state of the
// engine. pause may be nil.
func walkRows(r pebble.Reader, lower, upper []byte, pause func() error, visit func(key, row []byte) error) error {
	for {
		read, paused := 0, 0
		err := pebblerow.Visit(r, lower, upper, func(key, row []byte) error {
			if read >= reindexPinBytes {
				lower = bytes.Clone(key)
				return errPinnedLong
			}
			if IsHeadKey(key) {
				return nil
			}
			err := visit(key, row)
			if read += len(key) + len(row); err == nil && pause != nil && read-paused >= reindexPauseBytes {
				paused, err = read, pause()
			}
			return err
		})
		if !errors.Is(err, errPinnedLong) {
			return err
		}
	}
}

// errPinnedLong has walkRows go on with a new iterator.
var errPinnedLong = errors.New("mvcc: the iterator is old")
