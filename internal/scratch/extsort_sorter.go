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

// ErrCorrupt means that a part of a file fails its checksum.
var ErrCorrupt = errors.New("a scratch file changed after it was written: check the disk")

// Sorter sorts records by key in bounded memory. Records with equal keys come in no particular order.
// It is not safe for concurrent use.
type Sorter struct {
	create      func() (RunFile, error)
	memoryBytes int
	// require may reject the write of so many more bytes.
	require func(bytes int64) error
	// concurrent reports whether one half of the memory may now be written while the other is filled.
	concurrent func() bool
	// headBytes is that of KeepHeads, or 0.
	headBytes int

	batch batch
	// runs is nil until the first batch is full. heads has the same runs with only the heads of the values, if those are kept.
	runs, heads *runFile
	// While writer runs, it owns spare, runs and heads.
	spare  batch
	writer errgroup.Group
	// added is kept only in the invariants build.
	added tally
}

// DefaultSortBytes is the usual memory budget of a Sorter.
const DefaultSortBytes = 24 << 20

// NewSorter returns an empty sorter with files in a Space, which uses about budget bytes of memory. It uses a
// second goroutine, except beside a server that has no CPU to spare.
func NewSorter(space Space, budget int) *Sorter {
	return &Sorter{create: space.createRunFile, memoryBytes: budget, require: space.Require, concurrent: space.hasSpareCPU}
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
	return &Sorter{create: create, memoryBytes: budget, require: func(int64) error { return nil }, concurrent: func() bool { return false }}
}

// KeepHeads prepares an empty sorter for EachHead. Every value must have at least n bytes. Such a sorter writes even a few
// records to a file, so that a slow Each holds little memory.
func (s *Sorter) KeepHeads(n int) { s.headBytes = n }

// Add copies a record into the sorter.
func (s *Sorter) Add(key, value []byte) error {
	limit := s.memoryBytes / 2
	if len(s.batch.entries) > 0 && s.batch.memory()+keyHeaderBytes+len(key)+len(value) > limit {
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
func (s *Sorter) spill() error {
	err := s.writer.Wait()
	if err == nil {
		err = s.require(int64(s.batch.bytes()))
	}
	if err == nil && s.runs == nil {
		s.runs, err = newRunFile(s.create)
	}
	if err == nil && s.heads == nil && s.headBytes > 0 {
		s.heads, err = newRunFile(s.create)
	}
	if err != nil {
		return err
	}
	if !s.concurrent() {
		return s.writeRun(&s.batch)
	}
	s.spare, s.batch = s.batch, s.spare
	s.writer.Go(func() error { return s.writeRun(&s.spare) })
	return nil
}

// writeRun writes b as a run and empties it.
func (s *Sorter) writeRun(b *batch) error {
	write := s.runs.write
	if s.heads != nil {
		write = func(key, value []byte) error {
			if err := s.heads.write(key, value[:s.headBytes]); err != nil {
				return err
			}
			return s.runs.write(key, value)
		}
	}
	if err := b.each(write); err != nil {
		return err
	}
	b.reset()
	for _, f := range s.files() {
		if err := f.endRun(); err != nil {
			return err
		}
	}
	return nil
}

// files returns those that exist.
func (s *Sorter) files() []*runFile {
	return slices.DeleteFunc([]*runFile{s.runs, s.heads}, func(f *runFile) bool { return f == nil })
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
	if err := s.finish(); err != nil {
		return err
	}
	if s.runs == nil {
		return s.batch.each(visit)
	}
	return s.runs.merge(s.runs.runs, s.memoryBytes/2, visit)
}

// EachHead is Each for the heads of the values, and does not read their rest. Equal keys come in the same order as there.
func (s *Sorter) EachHead(visit func(key, head []byte) error) error {
	if err := s.finish(); err != nil || s.heads == nil {
		return err
	}
	return s.heads.merge(s.heads.runs, s.memoryBytes/2, visit)
}

// finish leaves the records either all in the batch, or all in runs that one merge can read.
func (s *Sorter) finish() error {
	if s.runs == nil && s.headBytes == 0 {
		return nil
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
	for _, f := range s.files() {
		if err := f.finish(max(s.memoryBytes/minReadBytes, minFanIn), s.memoryBytes/2, s.create, s.require); err != nil {
			return err
		}
	}
	return nil
}

// Close frees the sorter's memory and disk space. It may be called again.
func (s *Sorter) Close() (err error) {
	_ = s.writer.Wait() // The runs are discarded.
	for _, f := range s.files() {
		err = errors.Join(err, f.file.Close())
	}
	*s = Sorter{}
	return err
}
