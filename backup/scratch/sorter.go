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
	"os"
	"slices"
)

// DefaultSortBytes is the memory budget of a Sorter.
const DefaultSortBytes = 24 << 20

// A record in the scratch file is a header (key length, value length, CRC-32C of both), the key
// and the value.
const recordHeaderBytes = 12

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Sorter sorts key-value records by key in bounded memory. It writes sorted runs to a scratch file
// and merges them in one pass.
type Sorter struct {
	space  Space
	budget int

	// arena holds the keys and values of records, which are not written yet.
	arena   []byte
	records []record

	file *os.File
	// runEnds are the offsets at which the runs in file end.
	runEnds []int64
	written int64
}

// record locates a key and its value in the arena.
type record struct{ key, value, end uint32 }

// NewSorter returns an empty sorter that uses about budget bytes of memory.
func NewSorter(space Space, budget int) *Sorter { return &Sorter{space: space, budget: budget} }

// Add copies a record into the sorter.
func (s *Sorter) Add(key, value []byte) error {
	size := len(key) + len(value)
	if len(s.records) > 0 && len(s.arena)+size+len(s.records)*recordHeaderBytes > s.budget {
		if err := s.spill(); err != nil {
			return err
		}
	}
	if len(s.arena)+size > cap(s.arena) && len(s.arena) > s.budget/16 {
		s.arena = slices.Grow(s.arena, max(size, s.budget-len(s.arena))) // One step leaves less garbage.
	}
	at := len(s.arena)
	s.arena = append(append(s.arena, key...), value...)
	s.records = append(s.records, record{uint32(at), uint32(at + len(key)), uint32(at + size)})
	return nil
}

func (s *Sorter) sort() {
	slices.SortFunc(s.records, func(a, b record) int {
		return bytes.Compare(s.arena[a.key:a.value], s.arena[b.key:b.value])
	})
}

// spill writes the buffered records as one run.
func (s *Sorter) spill() (err error) {
	size := int64(len(s.arena) + len(s.records)*recordHeaderBytes)
	if err := s.space.Require(size); err != nil {
		return err
	}
	if s.file == nil {
		if s.file, err = s.space.Create(); err != nil {
			return err
		}
	}
	s.sort()
	w := bufio.NewWriterSize(s.file, 256<<10)
	var header [recordHeaderBytes]byte
	for _, r := range s.records {
		binary.LittleEndian.PutUint32(header[0:], r.value-r.key)
		binary.LittleEndian.PutUint32(header[4:], r.end-r.value)
		binary.LittleEndian.PutUint32(header[8:], crc32.Checksum(s.arena[r.key:r.end], castagnoli))
		// Flush reports the first error of these writes.
		_, _ = w.Write(header[:])
		_, _ = w.Write(s.arena[r.key:r.end])
	}
	s.written += size
	s.runEnds = append(s.runEnds, s.written)
	s.arena, s.records = s.arena[:0], s.records[:0]
	return w.Flush()
}

// Each visits all records in key order. The arguments of visit are valid during the call. Nothing
// may be added afterwards.
func (s *Sorter) Each(visit func(key, value []byte) error) error {
	if s.file == nil {
		s.sort()
		for _, r := range s.records {
			if err := visit(s.arena[r.key:r.value], s.arena[r.value:r.end]); err != nil {
				return err
			}
		}
		return nil
	}
	if len(s.records) > 0 {
		if err := s.spill(); err != nil {
			return err
		}
	}
	s.arena, s.records = nil, nil
	return s.merge(visit)
}

func (s *Sorter) merge(visit func(key, value []byte) error) error {
	var runs runHeap
	buffer, start := min(max(s.budget/len(s.runEnds), 8<<10), 256<<10), int64(0)
	for _, end := range s.runEnds {
		r := &run{in: bufio.NewReaderSize(io.NewSectionReader(s.file, start, end-start), buffer), left: end - start}
		if err := r.readKey(); err != nil {
			return err
		}
		runs, start = append(runs, r), end
	}
	heap.Init(&runs)
	// Only the smallest record's value is in memory: there may be many runs with large values.
	var value []byte
	for len(runs) > 0 {
		r := runs[0]
		value = slices.Grow(value[:0], r.valueBytes)[:r.valueBytes]
		if _, err := io.ReadFull(r.in, value); err != nil {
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
	file := s.file
	*s = Sorter{}
	if file == nil {
		return nil
	}
	return file.Close()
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
