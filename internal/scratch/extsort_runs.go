package scratch

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
)

const (
	headerBytes, blockHeaderBytes = 8, 8
	writeBytes                    = 256 << 10
	// A merge has a read buffer for each run, so its memory limits their number.
	minReadBytes, maxReadBytes = 8 << 10, 128 << 10
	minFanIn                   = 64
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A record is the length of its key, that of its value, the key and the value.
//
// A run consists of blocks. Each has a CRC-32C of its rest, its size and whole records. A block that exceeds
// minReadBytes has only one.
type record []byte

func appendHeader(dst, key, value []byte) []byte {
	return binary.LittleEndian.AppendUint64(dst, uint64(len(key))|uint64(len(value))<<32)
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
	// out is the end of the file. It is written in multiples of writeBytes, and the rest only for a merge.
	out []byte
	// blockBytes is the size of the open block at the end of out, or 0.
	blockBytes int
	runs       []extent
	// The finished blocks of the current run are [start, size).
	start, size int64
}

func newRunFile(create func() (RunFile, error)) (*runFile, error) {
	file, err := create()
	if err != nil {
		return nil, err
	}
	return &runFile{file: file}, nil
}

// write appends a record to the current run.
func (f *runFile) write(key, value []byte) error {
	size := headerBytes + len(key) + len(value)
	if f.blockBytes+size > minReadBytes {
		if err := f.endBlock(); err != nil {
			return err
		}
	}
	if f.blockBytes == 0 {
		f.out = append(f.out, make([]byte, blockHeaderBytes)...)
		f.blockBytes = blockHeaderBytes
	}
	f.out = append(append(appendHeader(f.out, key, value), key...), value...)
	f.blockBytes += size
	return nil
}

// endBlock completes the open block, if there is one.
func (f *runFile) endBlock() error {
	if f.blockBytes == 0 {
		return nil
	}
	block := f.out[len(f.out)-f.blockBytes:]
	binary.LittleEndian.PutUint32(block[4:], uint32(len(block)))
	binary.LittleEndian.PutUint32(block, crc32.Checksum(block[4:], castagnoli))
	f.size += int64(len(block))
	f.blockBytes = 0
	return f.flush(len(f.out) / writeBytes * writeBytes)
}

// flush writes the first n bytes of out.
func (f *runFile) flush(n int) error {
	if n == 0 {
		return nil
	}
	_, err := f.file.Write(f.out[:n])
	f.out = f.out[:copy(f.out, f.out[n:])]
	return err
}

// endRun completes the current run, which has records.
func (f *runFile) endRun() error {
	err := f.endBlock()
	f.runs = append(f.runs, extent{f.start, f.size})
	f.start = f.size
	return err
}

// finish follows the last run. It writes the rest, and merges groups of runs into new files until at most fanIn are left.
// require may reject the write of so many more bytes. It may be called again.
func (f *runFile) finish(fanIn, memoryBytes int, create func() (RunFile, error), require func(bytes int64) error) error {
	for {
		if err := f.flush(len(f.out)); err != nil {
			return err
		}
		f.out = nil
		if len(f.runs) <= fanIn {
			return nil
		}
		if err := require(f.size); err != nil {
			return err
		}
		merged, err := newRunFile(create)
		if err != nil {
			return err
		}
		for runs := range slices.Chunk(f.runs, fanIn) {
			if err := cmp.Or(f.merge(runs, memoryBytes, merged.write), merged.endRun()); err != nil {
				return errors.Join(err, merged.file.Close())
			}
		}
		old := f.file
		*f = *merged
		if err := old.Close(); err != nil {
			return err
		}
	}
}

// merge visits the records of some written runs in key order. That of equal keys depends only on the keys of the runs.
func (f *runFile) merge(runs []extent, memoryBytes int, visit func(key, value []byte) error) error {
	readBytes := min(max(memoryBytes/len(runs), minReadBytes), maxReadBytes)
	heap := make([]*runReader, len(runs))
	for i, run := range runs {
		heap[i] = &runReader{file: f.file, unread: run, buffer: make([]byte, readBytes)}
		if err := heap[i].readKey(); err != nil {
			return err
		}
	}
	slices.SortFunc(heap, func(a, b *runReader) int { return bytes.Compare(a.key, b.key) })
	// The run with the smallest key is outside the heap, so it takes one comparison to find that it goes on.
	top, heap := heap[0], heap[1:]
	// Only the smallest record must be in memory whole: there may be many runs with large values.
	var large []byte
	for {
		r, err := top.take(&large)
		if err == nil {
			err = visit(r.key(), r.value())
		}
		switch {
		case err != nil:
			return err
		case top.left() > 0:
			if err := top.readKey(); err != nil {
				return err
			}
			if len(heap) == 0 || bytes.Compare(top.key, heap[0].key) <= 0 {
				continue
			}
			top, heap[0] = heap[0], top
		case len(heap) == 0:
			return nil
		default:
			top, heap[0] = heap[0], heap[len(heap)-1]
			heap = heap[:len(heap)-1]
		}
		siftDown(heap)
	}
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
	// verified is how much of the window is left of a block whose checksum has matched. At 0, the window begins with a block.
	verified int
}

func (r *runReader) left() int64 { return int64(len(r.window)) + r.unread.end - r.unread.start }

// readKey makes the next record the current one. Of a block that does not fit the run's buffer, it reads only the key.
func (r *runReader) readKey() error {
	if r.verified > 0 {
		r.key = r.window.key()
		return nil
	}
	if err := r.need(blockHeaderBytes+headerBytes, &r.buffer); err != nil {
		return err
	}
	if r.blockBytes() <= len(r.buffer) {
		if err := r.enterBlock(&r.buffer); err != nil {
			return err
		}
		r.key = r.window.key()
		return nil
	}
	if err := r.need(blockHeaderBytes+headerBytes+r.window[blockHeaderBytes:].keyBytes(), &r.buffer); err != nil {
		return err
	}
	r.key = r.window[blockHeaderBytes:].key()
	return nil
}

// blockBytes returns the size of the block with which the window begins.
func (r *runReader) blockBytes() int { return int(binary.LittleEndian.Uint32(r.window[4:])) }

// enterBlock reads that block into a buffer, verifies it and moves to its first record.
func (r *runReader) enterBlock(buffer *[]byte) error {
	size := r.blockBytes()
	if err := r.need(size, buffer); err != nil {
		return err
	}
	if size < blockHeaderBytes+headerBytes || crc32.Checksum(r.window[4:size], castagnoli) != binary.LittleEndian.Uint32(r.window) {
		return ErrCorrupt
	}
	r.window = r.window[blockHeaderBytes:]
	r.verified = size - blockHeaderBytes
	return nil
}

// take returns the current record, which is valid until the next read. It uses large for one that does
// not fit the run's buffer.
func (r *runReader) take(large *[]byte) (record, error) {
	if r.verified == 0 {
		*large = (*large)[:0] // so that nothing is read ahead into it
		if err := r.enterBlock(large); err != nil {
			return nil, err
		}
	}
	size := headerBytes + r.window.keyBytes() + r.window.valueBytes()
	taken := r.window[:size]
	r.window = r.window[size:]
	r.verified -= size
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
