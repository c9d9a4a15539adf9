package scratch

import (
	"errors"
	"io"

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

// SortConfig describes the resources of a Sorter.
type SortConfig struct {
	// Create is called only if the records do not fit in memory.
	Create func() (RunFile, error)
	// MemoryBytes is the approximate memory budget.
	MemoryBytes int
	// Require may reject the write of so many more bytes.
	Require func(bytes int64) error
	// Go runs a function. If it does so concurrently, one half of the memory is written while the other
	// is filled.
	Go func(func())
}

// Unlimited is a SortConfig.Require that rejects nothing.
func Unlimited(int64) error { return nil }

// Inline is a SortConfig.Go that starts no goroutine.
func Inline(f func()) { f() }

// Sorter sorts records by key in bounded memory. Records with equal keys come in no particular order.
// It is not safe for concurrent use.
type Sorter struct {
	cfg   SortConfig
	batch batch
	// runs is nil until the first batch is full.
	runs *runFile
	// While done is not nil, a concurrent write owns spare and runs.
	spare batch
	done  chan error
	err   error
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
	cfg := SortConfig{MemoryBytes: budget, Require: space.Require, Create: space.createRunFile, Go: Inline}
	if !space.BesideServer {
		cfg.Go = func(write func()) { go write() }
	}
	return NewSorterWith(cfg)
}

func (s Space) createRunFile() (RunFile, error) {
	file, err := s.Open()
	if err != nil {
		return nil, err // not a nil *File in an interface
	}
	return file, nil
}

// NewSorterWith returns an empty sorter whose caller supplies the files.
func NewSorterWith(cfg SortConfig) *Sorter { return &Sorter{cfg: cfg} }

// Add copies a record into the sorter.
func (s *Sorter) Add(key, value []byte) error {
	limit := s.cfg.MemoryBytes / 2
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
	err := s.wait()
	if err == nil {
		err = s.cfg.Require(int64(len(s.batch.arena)))
	}
	if err == nil && s.runs == nil {
		s.runs, err = newRunFile(s.cfg.Create)
	}
	if err != nil {
		return err
	}
	s.spare, s.batch = s.batch, s.spare
	done := make(chan error, 1)
	s.done = done
	s.cfg.Go(func() { done <- s.runs.writeBatch(&s.spare) })
	if len(done) == 0 {
		return nil
	}
	s.spare, s.batch = s.batch, s.spare // The write is over, so one batch's memory is enough.
	return s.wait()
}

// wait returns the first error of the concurrent writes.
func (s *Sorter) wait() error {
	if s.done != nil {
		s.err = <-s.done
		s.done = nil
	}
	return s.err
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
	if s.runs == nil {
		return s.batch.each(func(r record) error { return visit(r.key(), r.value()) })
	}
	if len(s.batch.entries) > 0 {
		if err := s.spill(); err != nil {
			return err
		}
	}
	if err := s.wait(); err != nil {
		return err
	}
	s.batch = batch{}
	s.spare = batch{}
	for fanIn := max(s.cfg.MemoryBytes/minReadBytes, minFanIn); len(s.runs.runs) > fanIn; {
		if err := s.mergePass(fanIn); err != nil {
			return err
		}
	}
	return s.runs.merge(s.runs.runs, s.cfg.MemoryBytes/2, visit)
}

// mergePass replaces each group of fanIn runs with one run, in a new file.
func (s *Sorter) mergePass(fanIn int) error {
	old := s.runs
	if err := s.cfg.Require(old.size); err != nil {
		return err
	}
	merged, err := newRunFile(s.cfg.Create)
	if err != nil {
		return err
	}
	var buffer record
	for i := 0; i < len(old.runs); i += fanIn {
		err := old.merge(old.runs[i:min(i+fanIn, len(old.runs))], s.cfg.MemoryBytes/2, func(key, value []byte) error {
			buffer = appendRecord(buffer[:0], key, value)
			return merged.write(buffer)
		})
		if err != nil {
			return errors.Join(err, merged.file.Close())
		}
		merged.endRun()
	}
	s.runs = merged
	return old.file.Close()
}

// Close frees the sorter's memory and disk space. It may be called again.
func (s *Sorter) Close() error {
	_ = s.wait() // The runs are discarded.
	runs := s.runs
	*s = Sorter{}
	if runs == nil {
		return nil
	}
	return runs.file.Close()
}
