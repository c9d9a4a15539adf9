// Package records is the files of `hawser export` and `hawser import`: JSON Lines of keys and values, and CSV.
//
// It never guesses what a record means, and never alters a key or a value. What it cannot read is an error with its line.
package records

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/hawser-kv/hawser/internal/textfile"
)

const (
	// maxRecordBytes bounds the text of a record, and with it the memory for a file that has no line breaks.
	maxRecordBytes = 64 << 20
	// maxWindowBytes is the largest window that the zstd command accepts by default.
	maxWindowBytes = 128 << 20
	bufferBytes    = 64 << 10
)

var (
	errEmptyKey = errors.New("the key is empty")
	errTooLong  = fmt.Errorf("the record has more than %d MiB", maxRecordBytes>>20)
	errNotText  = errors.New("it is not UTF-8 text; save the file as UTF-8, plain or compressed with gzip or zstd")
)

// Record is a key with its value, and the line on which it begins.
type Record struct {
	Key, Value []byte
	Line       int64
}

// Format reads the text of a file. The bytes of a record are valid during the call of visit, whose error ends the reading.
type Format func(text io.Reader, visit func(Record) error) error

// Read visits the records of a file, which may be compressed with gzip or zstd.
func (f Format) Read(file io.Reader, visit func(Record) error) error {
	stored := bufio.NewReaderSize(file, bufferBytes)
	magic, err := stored.Peek(4)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	var plain io.Reader = stored
	switch {
	case bytes.HasPrefix(magic, []byte{0x1f, 0x8b}):
		if plain, err = gzip.NewReader(stored); err != nil {
			return lineError(1, err)
		}
	case bytes.Equal(magic, []byte{0x28, 0xb5, 0x2f, 0xfd}):
		frames, err := zstd.NewReader(stored, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindowBytes))
		if err != nil {
			return err
		}
		defer frames.Close()
		plain = frames
	}
	return f(textfile.NewReader(plain), visit)
}

// Compress calls write with a writer that compresses into file as the extension of its name says: .gz, .zst, or not at all.
func Compress(file io.Writer, name string, write func(io.Writer) error) (err error) {
	var compressor io.WriteCloser
	switch strings.ToLower(filepath.Ext(name)) {
	case ".gz":
		compressor, err = gzip.NewWriterLevel(file, gzip.BestSpeed)
	case ".zst":
		compressor, err = zstd.NewWriter(file, zstd.WithEncoderConcurrency(2))
	default:
		return write(file)
	}
	if err != nil {
		return err
	}
	if err := write(compressor); err != nil {
		return err // Without its end, a reader of the stream notices too.
	}
	return compressor.Close()
}

func lineError(line int64, cause error) error {
	if errors.Is(cause, io.ErrUnexpectedEOF) {
		cause = errors.New("it ends too early; the record or the file is cut off")
	}
	return fmt.Errorf("line %d: %w", line, cause)
}
