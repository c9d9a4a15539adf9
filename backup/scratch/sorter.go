package scratch

import (
	"bufio"
	"bytes"
	"container/heap"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
)

// DefaultSortBytes is the memory budget of a Sorter.
const DefaultSortBytes = 24 << 20

// Sorter sorts key-value records by key in bounded memory. It writes each half of its budget to a
// scratch file as a sorted run, and merges the runs in one pass. It fills the other half meanwhile,
// except beside a server.
type Sorter struct {
	space  Space
	budget int

	batch batch
	// runs is nil until the first batch is full.
	runs *runFile
	// added and addedBytes count all records.
	added, addedBytes int64
}

// NewSorter returns an empty sorter that uses about budget bytes of memory.
func NewSorter(space Space, budget int) *Sorter { return &Sorter{space: space, budget: budget} }

// Add copies a record into the sorter.
func (s *Sorter) Add(key, value []byte) error {
	b, size, limit := &s.batch, len(key)+len(value), s.budget/2
	if len(b.records) > 0 && b.size()+size > limit {
		if err := s.spill(); err != nil {
			return err
		}
	}
	if len(b.arena)+size > cap(b.arena) && s.addedBytes > int64(limit/16) {
		// One step leaves less garbage. Unlike append, make can be preempted while it clears memory.
		b.arena = append(make([]byte, 0, max(len(b.arena)+size, limit)), b.arena...)
	}
	s.added, s.addedBytes = s.added+1, s.addedBytes+int64(size)
	at := len(b.arena)
	b.arena = append(append(b.arena, key...), value...)
	b.records = append(b.records, record{uint32(at), uint32(at + len(key)), uint32(at + size)})
	return nil
}

// MeanBytes returns the mean size of a key and its value.
func (s *Sorter) MeanBytes() int64 { return s.addedBytes / max(s.added, 1) }

// spill starts to write the batch as one run.
func (s *Sorter) spill() (err error) {
	if s.runs != nil {
		err = s.runs.wait()
	}
	if err == nil {
		err = s.space.Require(int64(s.batch.size()))
	}
	if err == nil && s.runs == nil {
		s.runs, err = newRunFile(s.space)
	}
	if err != nil {
		return err
	}
	if s.space.BesideServer {
		return s.runs.write(&s.batch)
	}
	s.runs.start(&s.batch)
	return nil
}

// Each visits all records in key order. The arguments of visit are valid during the call. Nothing
// may be added afterwards.
func (s *Sorter) Each(visit func(key, value []byte) error) error {
	b := &s.batch
	if s.runs == nil {
		b.sort()
		for _, r := range b.records {
			if err := visit(b.arena[r.key:r.value], b.arena[r.value:r.end]); err != nil {
				return err
			}
		}
		return nil
	}
	if len(b.records) > 0 {
		if err := s.spill(); err != nil {
			return err
		}
	}
	*b = batch{}
	if err := s.runs.flush(); err != nil {
		return err
	}
	return s.merge(visit)
}

func (s *Sorter) merge(visit func(key, value []byte) error) error {
	var runs runHeap
	buffer, start := min(max(s.budget/2/len(s.runs.ends), 8<<10), 128<<10), int64(0)
	for _, end := range s.runs.ends {
		r := &run{in: bufio.NewReaderSize(io.NewSectionReader(s.runs.file, start, end-start), buffer), left: end - start}
		if err := r.readKey(); err != nil {
			return err
		}
		runs, start = append(runs, r), end
	}
	heap.Init(&runs)
	// Only the smallest record's value is in memory: there may be many runs with large values.
	var large []byte
	for len(runs) > 0 {
		r := runs[0]
		value, err := r.readValue(&large)
		if err != nil {
			return fmt.Errorf("read a scratch file: %w", err)
		}
		if crc32.Update(crc32.Checksum(r.key, castagnoli), castagnoli, value) != r.sum {
			return errDamaged
		}
		if err := visit(r.key, value); err != nil {
			return err
		}
		if r.left == 0 {
			heap.Pop(&runs)
			continue
		}
		if err := r.readKey(); err != nil {
			return err
		}
		heap.Fix(&runs, 0)
	}
	return nil
}

// Close frees the sorter's memory and disk space. It may be called again.
func (s *Sorter) Close() error {
	runs := s.runs
	*s = Sorter{}
	if runs == nil {
		return nil
	}
	return runs.close()
}

var errDamaged = errors.New("a scratch file changed after it was written: check the disk")

// run reads one sorted run. It is positioned between the key and the value of a record.
type run struct {
	in *bufio.Reader
	// left is the number of bytes after the current record.
	left       int64
	key        []byte
	valueBytes int
	sum        uint32
}

func (r *run) readKey() error {
	header, err := r.in.Peek(recordHeaderBytes)
	if err != nil {
		return fmt.Errorf("read a scratch file: %w", err)
	}
	keyBytes := int(binary.LittleEndian.Uint32(header))
	r.valueBytes, r.sum = int(binary.LittleEndian.Uint32(header[4:])), binary.LittleEndian.Uint32(header[8:])
	if r.left -= recordHeaderBytes + int64(keyBytes) + int64(r.valueBytes); r.left < 0 {
		return errDamaged
	}
	_, _ = r.in.Discard(recordHeaderBytes) // Peek has buffered it.
	r.key = slices.Grow(r.key[:0], keyBytes)[:keyBytes]
	if _, err := io.ReadFull(r.in, r.key); err != nil {
		return fmt.Errorf("read a scratch file: %w", err)
	}
	return nil
}

// readValue returns a value that is valid until the next read. It uses large for one that does not
// fit the run's buffer.
func (r *run) readValue(large *[]byte) ([]byte, error) {
	if r.valueBytes > r.in.Size() {
		*large = slices.Grow((*large)[:0], r.valueBytes)[:r.valueBytes]
		_, err := io.ReadFull(r.in, *large)
		return *large, err
	}
	value, err := r.in.Peek(r.valueBytes)
	_, _ = r.in.Discard(len(value)) // Peek has buffered it.
	return value, err
}

type runHeap []*run

func (h runHeap) Len() int           { return len(h) }
func (h runHeap) Less(i, j int) bool { return bytes.Compare(h[i].key, h[j].key) < 0 }
func (h runHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *runHeap) Push(r any)        { *h = append(*h, r.(*run)) }

func (h *runHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
