package scratch

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
)

const (
	headerBytes = 12
	writeBytes  = 256 << 10
	// A merge has a read buffer for each run, so its memory limits their number.
	minReadBytes, maxReadBytes = 8 << 10, 128 << 10
	minFanIn                   = 64
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A record is a header (key length, value length, CRC-32C of key and value), the key and the value.
// The checksum is set when the record is written to a file.
type record []byte

func appendRecord(dst, key, value []byte) []byte {
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(key)))
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(value)))
	dst = binary.LittleEndian.AppendUint32(dst, 0)
	return append(append(dst, key...), value...)
}

func (r record) keyBytes() int   { return int(binary.LittleEndian.Uint32(r)) }
func (r record) valueBytes() int { return int(binary.LittleEndian.Uint32(r[4:])) }
func (r record) key() []byte     { return r[headerBytes:][:r.keyBytes()] }
func (r record) value() []byte   { return r[headerBytes+r.keyBytes():][:r.valueBytes()] }

// extent locates a run in its file.
type extent struct{ start, end int64 }

// runFile is a file of sorted runs.
type runFile struct {
	file RunFile
	// out is flushed only for a merge, so that all writes are aligned.
	out  *bufio.Writer
	runs []extent
	// The current run is [start, size).
	start, size int64
}

func newRunFile(create func() (RunFile, error)) (*runFile, error) {
	file, err := create()
	if err != nil {
		return nil, err
	}
	return &runFile{file: file, out: bufio.NewWriterSize(file, writeBytes)}, nil
}

func (f *runFile) write(r record) error {
	binary.LittleEndian.PutUint32(r[8:], crc32.Checksum(r[headerBytes:], castagnoli))
	f.size += int64(len(r))
	_, err := f.out.Write(r)
	return err
}

func (f *runFile) endRun() {
	f.runs = append(f.runs, extent{f.start, f.size})
	f.start = f.size
}

// writeBatch writes b as a run and empties it.
func (f *runFile) writeBatch(b *batch) error {
	if err := b.each(f.write); err != nil {
		return err
	}
	f.endRun()
	b.arena = b.arena[:0]
	b.entries = b.entries[:0]
	return nil
}

// merge visits the records of some runs in key order.
func (f *runFile) merge(runs []extent, memoryBytes int, visit func(record) error) error {
	if err := f.out.Flush(); err != nil {
		return err
	}
	readBytes := min(max(memoryBytes/len(runs), minReadBytes), maxReadBytes)
	heap := make([]*runReader, len(runs))
	for i, run := range runs {
		heap[i] = &runReader{file: f.file, unread: run, buffer: make([]byte, readBytes)}
		if err := heap[i].readKey(); err != nil {
			return err
		}
	}
	slices.SortFunc(heap, func(a, b *runReader) int { return bytes.Compare(a.key, b.key) })
	// Only the smallest record must be in memory whole: there may be many runs with large values.
	var large []byte
	for len(heap) > 0 {
		top := heap[0]
		r, err := top.take(&large)
		if err == nil {
			err = visit(r)
		}
		if err != nil {
			return err
		}
		if top.left() == 0 {
			heap[0] = heap[len(heap)-1]
			heap = heap[:len(heap)-1]
		} else if err := top.readKey(); err != nil {
			return err
		}
		siftDown(heap)
	}
	return nil
}

// siftDown restores a min-heap whose root has changed.
func siftDown(heap []*runReader) {
	for parent := 0; 2*parent+1 < len(heap); {
		child := 2*parent + 1
		if child+1 < len(heap) && bytes.Compare(heap[child+1].key, heap[child].key) < 0 {
			child++
		}
		if bytes.Compare(heap[parent].key, heap[child].key) <= 0 {
			return
		}
		heap[parent], heap[child] = heap[child], heap[parent]
		parent = child
	}
}

// runReader reads one run.
type runReader struct {
	file   io.ReaderAt
	unread extent
	buffer []byte
	// window is the part of buffer from the current record on, and key is that record's.
	window record
	key    []byte
}

func (r *runReader) left() int64 { return int64(len(r.window)) + r.unread.end - r.unread.start }

// readKey makes the next record the current one.
func (r *runReader) readKey() error {
	if err := r.need(headerBytes, &r.buffer); err != nil {
		return err
	}
	if err := r.need(headerBytes+r.window.keyBytes(), &r.buffer); err != nil {
		return err
	}
	r.key = r.window.key()
	return nil
}

// take returns the current record, which is valid until the next read. It uses large for one that does
// not fit the run's buffer.
func (r *runReader) take(large *[]byte) (record, error) {
	size := headerBytes + len(r.key) + r.window.valueBytes()
	buffer := &r.buffer
	if size > len(r.buffer) {
		*large = (*large)[:0] // so that nothing is read ahead into it
		buffer = large
	}
	if err := r.need(size, buffer); err != nil {
		return nil, err
	}
	taken := r.window[:size]
	r.window = r.window[size:]
	if crc32.Checksum(taken[headerBytes:], castagnoli) != binary.LittleEndian.Uint32(taken[8:]) {
		return nil, ErrCorrupt
	}
	return taken, nil
}

// need makes the window at least n bytes long. It moves a shorter one to the start of a buffer, which grows to
// n bytes if necessary, and fills the rest.
func (r *runReader) need(n int, buffer *[]byte) error {
	if n <= len(r.window) {
		return nil
	}
	if int64(n) > r.left() {
		return ErrCorrupt
	}
	if n > len(*buffer) {
		*buffer = slices.Grow((*buffer)[:0], n)[:n]
	}
	window := (*buffer)[:min(int64(len(*buffer)), r.left())]
	fresh := window[copy(window, r.window):]
	if read, err := r.file.ReadAt(fresh, r.unread.start); read < len(fresh) {
		return fmt.Errorf("read a scratch file: %w", err)
	}
	r.unread.start += int64(len(fresh))
	r.window = window
	return nil
}
