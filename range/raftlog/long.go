package raftlog

import (
	"errors"
	"fmt"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
)

const (
	// maxLoadedBytes is how much of the applied entries Load reads. It runs on a worker, and a log
	// that is retained for an absent replica can have hundreds of megabytes.
	maxLoadedBytes = 4 << 20
	sizeSamples    = 128
	// maxPointDeletes is the longest truncation that deletes entries one by one. A range deletion
	// slows every read of its memtable, so it is only for the rare long one.
	maxPointDeletes = 1024
)

var errLongLog = errors.New("raftlog: scan stopped at its size limit")

// skipApplied extends the log to the applied index without reading all entries. Their sizes are
// estimated from samples. They are validated when a follower needs them.
func (l *Log) skipApplied() error {
	step := (l.applied.index-l.last)/sizeSamples + 1
	for l.last < l.applied.index {
		sample, size, err := l.readPosition(min(l.last+step, l.applied.index))
		if err != nil {
			return err
		}
		if err := l.findTerms(position{l.last, l.terms[len(l.terms)-1].term}, sample); err != nil {
			return err
		}
		for ; l.last < sample.index; l.last++ {
			l.sizes = append(l.sizes, size)
			l.bytes += uint64(size)
		}
	}
	return nil
}

// findTerms records, by bisection, where the term changes after lo and up to hi.
func (l *Log) findTerms(lo, hi position) error {
	switch {
	case lo.term > hi.term:
		return fmt.Errorf("entry %d has term %d after term %d: %w", hi.index, hi.term, lo.term, ErrCorrupt)
	case lo.term == hi.term:
		return nil
	case lo.index+1 == hi.index:
		l.terms = append(l.terms, hi)
		return nil
	}
	mid, _, err := l.readPosition(lo.index + (hi.index-lo.index)/2)
	if err != nil {
		return err
	}
	if err := l.findTerms(lo, mid); err != nil {
		return err
	}
	return l.findTerms(mid, hi)
}

func (l *Log) readPosition(index uint64) (_ position, rowBytes uint32, _ error) {
	key := durable.LogEntryKey(l.id, index)
	row, found, err := pebblerow.Get(l.db, key)
	if err != nil {
		return position{}, 0, err
	}
	if !found {
		return position{}, 0, fmt.Errorf("entry %d is missing: %w", index, ErrCorrupt)
	}
	e, err := decodeEntry(key, row, index)
	return position{index, e.GetTerm()}, uint32(len(row)), err
}
