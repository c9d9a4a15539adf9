package scratch

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"os"
	"slices"
)

// A record in the scratch file is a header (key length, value length, CRC-32C of both), the key
// and the value.
const recordHeaderBytes = 12

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// batch holds records in memory.
type batch struct {
	arena   []byte
	records []record
}

// record locates a key and its value in the arena.
type record struct{ key, value, end uint32 }

// size returns the length of the batch as a run.
func (b *batch) size() int { return len(b.arena) + len(b.records)*recordHeaderBytes }

func (b *batch) sort() {
	slices.SortFunc(b.records, func(x, y record) int {
		return bytes.Compare(b.arena[x.key:x.value], b.arena[y.key:y.value])
	})
}

// runFile is a scratch file of sorted runs. It writes one run at a time.
type runFile struct {
	file *os.File
	// done receives the result of the run that is being written. It is nil if there is none.
	done chan error
	err  error

	// The other fields belong to the goroutine that writes a run, while there is one.
	batch batch
	// ends are the offsets at which the runs end.
	ends []int64
	// out is flushed only at the end, so that all writes are aligned.
	out       *bufio.Writer
	written   int64
	writeback *Writeback
}

func newRunFile(space Space) (*runFile, error) {
	file, err := space.Create()
	if err != nil {
		return nil, err
	}
	f := &runFile{file: file, writeback: space.Writeback(file)}
	f.out = bufio.NewWriterSize(f, writebackBytes)
	return f, nil
}

// Write is for out.
func (f *runFile) Write(p []byte) (int, error) {
	n, err := f.file.Write(p)
	if f.written += int64(n); err != nil {
		return n, err
	}
	return n, f.writeback.Grown(f.written)
}

// wait returns the first error of the runs that were started.
func (f *runFile) wait() error {
	if f.done != nil {
		f.err, f.done = <-f.done, nil
	}
	return f.err
}

// write writes b as a run and empties it. The caller has waited.
func (f *runFile) write(b *batch) error {
	b.sort()
	var header [recordHeaderBytes]byte
	for _, r := range b.records {
		binary.LittleEndian.PutUint32(header[0:], r.value-r.key)
		binary.LittleEndian.PutUint32(header[4:], r.end-r.value)
		binary.LittleEndian.PutUint32(header[8:], crc32.Checksum(b.arena[r.key:r.end], castagnoli))
		_, _ = f.out.Write(header[:]) // The next write repeats its error.
		if _, err := f.out.Write(b.arena[r.key:r.end]); err != nil {
			return err
		}
	}
	f.ends = append(f.ends, f.written+int64(f.out.Buffered()))
	b.arena, b.records = b.arena[:0], b.records[:0]
	return nil
}

// start is write in the background. It leaves another empty batch in the place of b.
func (f *runFile) start(b *batch) {
	f.batch, *b = *b, f.batch
	done := make(chan error, 1)
	f.done = done
	go func() { done <- f.write(&f.batch) }()
}

// flush makes all runs readable.
func (f *runFile) flush() error {
	if err := f.wait(); err != nil {
		return err
	}
	f.batch = batch{}
	return f.out.Flush()
}

func (f *runFile) close() error {
	_ = f.wait() // The runs are discarded.
	return f.file.Close()
}
