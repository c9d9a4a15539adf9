package mvcc

import (
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/golang/snappy"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// A compressed value is the same bytes in a Raft entry and in a version row:
//
//	length of the padding, uvarint | padding | Snappy block
//
// The padding keeps it above 1/maxCompressionRatio of the value. So a limit on entries or rows also
// bounds the memory of their values.
type compressedValue []byte

const (
	// MinCompressedBytes is the size of the smallest value that is compressed. Smaller ones gain more
	// from the compression of their SSTable's blocks.
	MinCompressedBytes = 2 * LargeRowBytes

	// A value stays raw unless it shrinks by one part in minSaving.
	minSaving           = 5
	maxCompressionRatio = 8
)

var errCorruptValue = fmt.Errorf("%w: compressed value", errCorruptRow)

// compressionBuffers holds *[]byte of at most maxPooledBytes.
var compressionBuffers = sync.Pool{New: func() any { return new([]byte) }}

const maxPooledBytes = 256 << 10

// Compress makes AppendEffects and Apply store the large values of effs in compressed form.
func Compress(effs []Effect) {
	for i := range effs {
		if e := &effs[i]; len(e.Value) >= MinCompressedBytes && e.compressed == nil {
			e.compressed = compress(e.Value)
			if invariants.Enabled {
				e.verifyCompressed()
			}
		}
	}
}

// SavedBytes is what compression saves in the values of effs.
func SavedBytes(effs []Effect) (n int) {
	for i := range effs {
		n += effs[i].savedBytes()
	}
	return n
}

func (e *Effect) savedBytes() int {
	if e.compressed == nil {
		return 0
	}
	return len(e.Value) - len(e.compressed)
}

// compress returns nil if the value does not shrink enough.
func compress(value []byte) compressedValue {
	buffer := compressionBuffers.Get().(*[]byte)
	block := snappy.Encode((*buffer)[:cap(*buffer)], value)
	if cap(block) <= maxPooledBytes {
		*buffer = block
		defer compressionBuffers.Put(buffer)
	}
	if len(block) > len(value)-len(value)/minSaving {
		return nil
	}
	padding := max(len(value)/maxCompressionRatio-len(block), 0)
	c := make([]byte, protowire.SizeVarint(uint64(padding))+padding+len(block))
	copy(c[binary.PutUvarint(c, uint64(padding))+padding:], block)
	return c
}

// open returns the Snappy block and the size of the value.
func (c compressedValue) open() (block []byte, size int, err error) {
	padding, n := binary.Uvarint(c)
	if n <= 0 || padding > uint64(len(c)-n) {
		return nil, 0, errCorruptValue
	}
	block = c[n+int(padding):]
	if size, err = snappy.DecodedLen(block); err != nil || size == 0 || size/maxCompressionRatio > len(c) {
		return nil, 0, errCorruptValue
	}
	return block, size, nil
}

// appendTo appends the value to dst.
func (c compressedValue) appendTo(dst []byte) ([]byte, error) {
	block, size, err := c.open()
	if err != nil {
		return dst, err
	}
	if cap(dst)-len(dst) < size {
		dst = append(make([]byte, 0, len(dst)+size), dst...)
	}
	if _, err := snappy.Decode(dst[len(dst):len(dst)+size], block); err != nil {
		return dst, fmt.Errorf("%w: %w", errCorruptValue, err)
	}
	return dst[:len(dst)+size], nil
}

// valueLen is the size of the value after decompression. A corrupt value fails in appendValue.
func (v *version) valueLen() int {
	if !v.compressed {
		return len(v.value)
	}
	_, size, _ := compressedValue(v.value).open()
	return size
}

// appendValue appends the value to dst.
func (v *version) appendValue(dst []byte) ([]byte, error) {
	if !v.compressed {
		return append(dst, v.value...), nil
	}
	return compressedValue(v.value).appendTo(dst)
}
