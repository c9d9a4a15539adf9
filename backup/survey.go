package backup

import (
	"bytes"
	"cmp"
	"maps"
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/golang/snappy"

	"github.com/hawser-kv/hawser/mvcc"
)

// This file estimates in bounded memory where in the keyspace the data of a restore lies. The members divide the
// keys by the result, so it depends on nothing but the versions and their order.

const (
	// The samples of the versions that stay, and of all versions, take about so much memory.
	keptSampleBytes, readSampleBytes = 24 << 20, 4 << 20
	// sampledRowBytes is the memory of a sampled row without its key.
	sampledRowBytes = 128
	// Of each probeInterval bytes of rows, probeBytes are compressed to see what that saves.
	probeBytes, probeInterval = 16 << 10, 256 << 10
	// An engine's table leaves a block as it is if compression keeps more than usefulPercent of it.
	usefulPercent = 88
)

// sampledRow is a version in a sample.
type sampledRow struct {
	key      []byte
	hash     uint64
	revision int64
	// size is that of the engine's row, of which valueBytes are the value.
	size, valueBytes int64
	// storedPercent is what compression leaves of the rows around it.
	storedPercent int64
}

// sample is a threshold sample: it has a row with the probability size/threshold, as the row's hash decides. Of rows with
// one hash, only the newest counts.
type sample struct {
	rows      map[uint64]sampledRow
	threshold int64
	// largest is the size of the largest row so far.
	largest        int64
	memory, budget int
}

func newSample(budget int) *sample {
	return &sample{rows: map[uint64]sampledRow{}, threshold: 1, budget: budget}
}

func (s *sample) admits(hash uint64, size int64) bool {
	least, _ := bits.Mul64(uint64(s.threshold), hash)
	return int64(least) < size
}

// offer copies the row's key if it keeps it.
func (s *sample) offer(row sampledRow) {
	s.largest = max(s.largest, row.size)
	if !s.admits(row.hash, s.largest) {
		return
	}
	if known, found := s.rows[row.hash]; found {
		if known.revision > row.revision {
			return
		}
		s.remove(known)
	}
	if !s.admits(row.hash, row.size) {
		return
	}
	row.key = bytes.Clone(row.key)
	s.rows[row.hash] = row
	s.memory += sampledRowBytes + len(row.key)
	for s.memory > s.budget {
		s.threshold += s.threshold/2 + 1
		for _, known := range s.rows { // in any order: each is judged alone
			if !s.admits(known.hash, known.size) {
				s.remove(known)
			}
		}
	}
}

func (s *sample) remove(row sampledRow) {
	delete(s.rows, row.hash)
	s.memory -= sampledRowBytes + len(row.key)
}

// sorted returns the rows by key.
func (s *sample) sorted() []sampledRow {
	return slices.SortedFunc(maps.Values(s.rows), func(a, b sampledRow) int {
		return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(a.hash, b.hash))
	})
}

// scale turns a size that is due to one sampled row into that of all the rows for which it stands.
func (s *sample) scale(row sampledRow, size int64) int64 {
	return size * max(s.threshold, row.size) / row.size
}

// survey samples the versions of a restore.
type survey struct {
	// kept has the versions that the restore keeps, and read has all.
	kept, read *sample
	// lastKey and lastRevision are those of the last version at or below its key's floor.
	lastKey      uint64
	lastRevision int64

	// probe collects rows until it is compressed. untilProbe counts the bytes before the next one begins.
	probe, packed []byte
	untilProbe    int
	storedPercent int64
}

func newSurvey() *survey {
	return &survey{kept: newSample(keptSampleBytes), read: newSample(readSampleBytes), storedPercent: 100}
}

// add takes a version with its row in the engine. Its key is compacted at floor, so only the newest version up to there stays.
// That is judged rightly if the versions of a key come in the order of their revisions, or else side by side.
func (s *survey) add(v *mvcc.Version, key, row []byte, floor int64) {
	s.probeCompression(key, row)
	sampled := sampledRow{
		key: v.Key, hash: xxhash.Sum64(key), revision: v.Revision,
		size: int64(len(key) + len(row)), valueBytes: int64(len(v.Value)), storedPercent: s.storedPercent,
	}
	s.read.offer(sampled)
	if v.Revision <= floor {
		sampled.hash = xxhash.Sum64(v.Key)
		if sampled.hash == s.lastKey && v.Revision < s.lastRevision {
			return
		}
		s.lastKey, s.lastRevision = sampled.hash, v.Revision
		if v.Tombstone {
			sampled.size = 0
		}
	}
	s.kept.offer(sampled)
}

// probeCompression updates storedPercent. Unlike the sizes, that may differ between members.
func (s *survey) probeCompression(key, row []byte) {
	if s.untilProbe > 0 {
		s.untilProbe -= len(key) + len(row)
		return
	}
	s.probe = append(append(s.probe, key...), row...)
	if len(s.probe) < probeBytes {
		return
	}
	s.packed = snappy.Encode(s.packed[:cap(s.packed)], s.probe)
	s.storedPercent = int64(100*len(s.packed)/len(s.probe)) + 1
	if s.storedPercent > usefulPercent {
		s.storedPercent = 100
	}
	s.probe, s.untilProbe = s.probe[:0], probeInterval
}
