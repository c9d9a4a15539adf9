package spill

import (
	"bytes"
	"io"
	"runtime"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/mem"
)

// An encoded message is a list of buffers, which read the file only when they are asked for their data. A
// Sender does that for the network. The buffers embed a nil mem.Buffer for its unexported methods, which only
// a receiver calls.

// source is the file of one message.
type source struct {
	file   io.ReaderAt
	failed atomic.Bool
	mu     struct {
		sync.Mutex
		// data is that of the last block, for which gRPC asks twice.
		last *block
		data []byte
		err  error
	}
}

type block struct {
	mem.Buffer
	source *source
	offset int64
	length int
}

func (s *source) blocks(r run) (out mem.BufferSlice) {
	for done := int64(0); done < r.bytes; done += blockBytes {
		out = append(out, &block{source: s, offset: r.offset + done, length: int(min(r.bytes-done, blockBytes))})
	}
	return out
}

// read returns the block's data, or as much of it as precedes an error.
func (b *block) read() ([]byte, error) {
	s := b.source
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.last != b {
		data := make([]byte, b.length)
		n, err := io.ReadFull(io.NewSectionReader(s.file, b.offset, int64(b.length)), data)
		s.mu.last, s.mu.data, s.mu.err = b, data[:n], err
	}
	return s.mu.data, s.mu.err
}

func (b *block) ReadOnlyData() []byte {
	data, err := b.read()
	if err != nil { // The pool reports it.
		b.source.failed.Store(true)
		return malformed(b.length)
	}
	return data
}

func (b *block) Len() int { return b.length }
func (b *block) Ref()     {}
func (b *block) Free()    {}

func (b *block) Slice(start, end int) mem.Buffer { return mem.SliceBuffer(b.ReadOnlyData()[start:end]) }

// malformed returns a varint that never ends.
func malformed(length int) []byte { return bytes.Repeat([]byte{0xff}, length) }

// trailer is the last buffer of a message, which gRPC frees last. A buffer cannot return an error, so after a failed
// read of a file the trailer makes the message undecodable. For that it begins with a field.
type trailer struct {
	mem.Buffer
	source  *source
	fields  []byte
	refs    atomic.Int32
	release func()
}

// withTrailer makes a trailer of the last buffer of a message, which must be in memory.
func (s *source) withTrailer(message mem.BufferSlice, release func()) mem.BufferSlice {
	last := len(message) - 1
	if last < 0 {
		release()
		return nil
	}
	t := &trailer{source: s, fields: message[last].ReadOnlyData(), release: release}
	t.Ref()
	// A connection that breaks may leave its buffers to the garbage collector.
	runtime.AddCleanup(t, func(release func()) { release() }, release)
	message[last] = t
	return message
}

func (t *trailer) ReadOnlyData() []byte {
	if t.source.failed.Load() {
		return malformed(len(t.fields))
	}
	return t.fields
}

func (t *trailer) Len() int { return len(t.fields) }
func (t *trailer) Ref()     { t.refs.Add(1) }

func (t *trailer) Free() {
	if t.refs.Add(-1) == 0 {
		t.release()
	}
}

func (t *trailer) Slice(start, end int) mem.Buffer {
	return mem.SliceBuffer(t.ReadOnlyData()[start:end])
}
