package scratch

import (
	"errors"
	"io"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// The code in extsort*.go is an external merge sort of key-value records. The caller supplies its files.

// RunFile is an empty temporary file. Closing it frees its space.
type RunFile interface {
	io.Writer
	io.ReaderAt
	io.Closer
}

// ErrCorrupt means that a record fails its checksum.
var ErrCorrupt = errors.New("a scratch file changed after it was written: check the disk")

// MergeSortConfig describes the resources of a MergeSorter.
type MergeSortConfig struct {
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

// Unlimited is a MergeSortConfig.Require that rejects nothing.
func Unlimited(int64) error { return nil }

// Inline is a MergeSortConfig.Go that starts no goroutine.
func Inline(f func()) { f() }

// MergeSorter sorts records by key in bounded memory. Records with equal keys come in no particular order.
// It is not safe for concurrent use.
type MergeSorter struct {
	cfg   MergeSortConfig
	batch batch
	// runs is nil until the first batch is full.
	runs *runFile
	// While done is not nil, a concurrent write owns spare and runs.
	spare batch
	done  chan error
	err   error
	// added is kept only in the invariants build.
	added tally
}

// NewMergeSorter returns an empty sorter.
func NewMergeSorter(cfg MergeSortConfig) *MergeSorter { return &MergeSorter{cfg: cfg} }

// Add copies a record into the sorter.
func (s *MergeSorter) Add(key, value []byte) error {
	limit := s.cfg.MemoryBytes / 2
	if len(s.batch.entries) > 0 && s.batch.memory()+len(key)+len(value) > limit {
		if err := s.spill(); err != nil {
			return err
		}
	}
	s.batch.add(key, value, limit)
	if invariants.Enabled {
		s.added.add(key, value)
	}
	return nil
}

// spill writes the batch as one run, or starts to.
func (s *MergeSorter) spill() error {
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
func (s *MergeSorter) wait() error {
	if s.done != nil {
		s.err = <-s.done
		s.done = nil
	}
	return s.err
}

// Each visits all records in key order. The arguments of visit are valid during the call. It may be
// called again, but nothing may be added afterwards.
func (s *MergeSorter) Each(visit func(key, value []byte) error) error {
	if invariants.Enabled {
		return s.verifyEach(visit)
	}
	return s.each(visit)
}

func (s *MergeSorter) each(visit func(key, value []byte) error) error {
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
func (s *MergeSorter) mergePass(fanIn int) error {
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
func (s *MergeSorter) Close() error {
	_ = s.wait() // The runs are discarded.
	runs := s.runs
	*s = MergeSorter{}
	if runs == nil {
		return nil
	}
	return runs.file.Close()
}
