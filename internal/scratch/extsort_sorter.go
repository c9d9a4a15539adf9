package scratch

import (
	"errors"
	"io"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// RunFile is an empty temporary file. Closing it frees its space.
type RunFile interface {
	io.Writer
	io.ReaderAt
	io.Closer
}

// ErrCorrupt means that a record fails its checksum.
var ErrCorrupt = errors.New("a scratch file changed after it was written: check the disk")

// Sorter sorts records by key in bounded memory. Records with equal keys come in no particular order.
// It is not safe for concurrent use.
type Sorter struct {
	create      func() (RunFile, error)
	memoryBytes int
	// require may reject the write of so many more bytes.
	require func(bytes int64) error
	// concurrent has one half of the memory written while the other is filled.
	concurrent bool

	batch batch
	// runs is nil until the first batch is full.
	runs *runFile
	// While writer runs, it owns spare and runs.
	spare  batch
	writer errgroup.Group
	// records and recordBytes count all that were added.
	records, recordBytes int64
	// added is kept only in the invariants build.
	added tally
}

// DefaultSortBytes is the usual memory budget of a Sorter.
const DefaultSortBytes = 24 << 20

// NewSorter returns an empty sorter with files in a Space, which uses about budget bytes of memory. It uses a
// second goroutine, except beside a server.
func NewSorter(space Space, budget int) *Sorter {
	return &Sorter{create: space.createRunFile, memoryBytes: budget, require: space.Require, concurrent: !space.BesideServer}
}

func (s Space) createRunFile() (RunFile, error) {
	file, err := s.Open()
	if err != nil {
		return nil, err // not a nil *File in an interface
	}
	return file, nil
}

// NewSorterWith returns an empty sorter that starts no goroutine. It calls create only if the records do not fit in
// about budget bytes of memory.
func NewSorterWith(create func() (RunFile, error), budget int) *Sorter {
	return &Sorter{create: create, memoryBytes: budget, require: func(int64) error { return nil }}
}

// Add copies a record into the sorter.
func (s *Sorter) Add(key, value []byte) error {
	limit := s.memoryBytes / 2
	if len(s.batch.entries) > 0 && s.batch.memory()+len(key)+len(value) > limit {
		if err := s.spill(); err != nil {
			return err
		}
	}
	s.batch.add(key, value, limit)
	s.records, s.recordBytes = s.records+1, s.recordBytes+int64(len(key)+len(value))
	if invariants.Enabled {
		s.added.add(key, value)
	}
	return nil
}

// MeanBytes returns the mean size of a key and its value.
func (s *Sorter) MeanBytes() int64 { return s.recordBytes / max(s.records, 1) }

// spill writes the batch as one run, or starts to.
func (s *Sorter) spill() error {
	err := s.writer.Wait()
	if err == nil {
		err = s.require(int64(len(s.batch.arena)))
	}
	if err == nil && s.runs == nil {
		s.runs, err = newRunFile(s.create)
	}
	if err != nil {
		return err
	}
	if !s.concurrent {
		return s.runs.writeBatch(&s.batch)
	}
	s.spare, s.batch = s.batch, s.spare
	s.writer.Go(func() error { return s.runs.writeBatch(&s.spare) })
	return nil
}

// Each visits all records in key order. The arguments of visit are valid during the call. It may be
// called again, but nothing may be added afterwards.
func (s *Sorter) Each(visit func(key, value []byte) error) error {
	if invariants.Enabled {
		return s.verifyEach(visit)
	}
	return s.each(visit)
}

func (s *Sorter) each(visit func(key, value []byte) error) error {
	visitRecord := func(r record) error { return visit(r.key(), r.value()) }
	if s.runs == nil {
		return s.batch.each(visitRecord)
	}
	if len(s.batch.entries) > 0 {
		if err := s.spill(); err != nil {
			return err
		}
	}
	if err := s.writer.Wait(); err != nil {
		return err
	}
	s.batch = batch{}
	s.spare = batch{}
	for fanIn := max(s.memoryBytes/minReadBytes, minFanIn); len(s.runs.runs) > fanIn; {
		if err := s.mergePass(fanIn); err != nil {
			return err
		}
	}
	return s.runs.merge(s.runs.runs, s.memoryBytes/2, visitRecord)
}

// mergePass replaces each group of fanIn runs with one run, in a new file.
func (s *Sorter) mergePass(fanIn int) error {
	old := s.runs
	if err := s.require(old.size); err != nil {
		return err
	}
	merged, err := newRunFile(s.create)
	if err != nil {
		return err
	}
	for runs := range slices.Chunk(old.runs, fanIn) {
		if err := old.merge(runs, s.memoryBytes/2, merged.write); err != nil {
			return errors.Join(err, merged.file.Close())
		}
		merged.endRun()
	}
	s.runs = merged
	return old.file.Close()
}

// Close frees the sorter's memory and disk space. It may be called again.
func (s *Sorter) Close() error {
	_ = s.writer.Wait() // The runs are discarded.
	runs := s.runs
	*s = Sorter{}
	if runs == nil {
		return nil
	}
	return runs.file.Close()
}
