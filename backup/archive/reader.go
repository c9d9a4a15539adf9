package archive

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/golang/snappy"

	"github.com/hawser-kv/hawser/durable"
	"github.com/hawser-kv/hawser/mvcc"
)

// File is one file of a backup. Its summary is checked, and its versions are not read yet.
type File struct {
	Summary
	Size int64

	path               string
	digest             []byte
	stateAt, summaryAt int64
}

func (f *File) damaged(what string) error {
	return damaged(filepath.Base(f.path), "%s; copy it again", what)
}

// readSummary checks both ends of a file.
func readSummary(path string) (*File, error) {
	f := &File{path: path}
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, f.damaged("is not a regular file")
	}
	f.Size = info.Size()
	return f, f.with(f.readEnds)
}

func (f *File) with(read func(io.ReaderAt) error) error {
	file, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer file.Close()
	if err = read(file); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return f.damaged("is truncated")
	}
	return err
}

func (f *File) readEnds(file io.ReaderAt) error {
	preamble, footer := make([]byte, preambleBytes), make([]byte, footerBytes)
	if _, err := file.ReadAt(preamble, 0); err != nil {
		return err
	}
	signed, sum := preamble[:preambleBytes-4], binary.BigEndian.Uint32(preamble[preambleBytes-4:])
	footerAt := f.Size - footerBytes
	switch format := binary.BigEndian.Uint32(preamble[len(magic):]); {
	case !bytes.HasPrefix(preamble, []byte(magic)):
		return f.damaged("is not a Hawser backup file")
	case sum != crc32.Checksum(signed, castagnoli) || format == 0:
		return f.damaged("is altered")
	case format > fileFormat:
		return &durable.NewerFormatError{What: f.path, Format: format, Known: fileFormat}
	case footerAt < 0:
		return io.EOF
	}
	if _, err := file.ReadAt(footer, footerAt); err != nil {
		return err
	}
	f.stateAt, f.summaryAt, f.digest = int64(binary.BigEndian.Uint64(footer)), int64(binary.BigEndian.Uint64(footer[8:])), footer[16:]
	if f.stateAt < int64(preambleBytes) || f.summaryAt <= f.stateAt || footerAt <= f.summaryAt {
		return f.damaged("is truncated or altered")
	}
	summary, err := f.blocks(file, f.summaryAt, footerAt).next()
	if err == nil && (json.Unmarshal(summary, &f.Summary) != nil || !f.valid()) {
		return f.damaged("has an invalid summary")
	}
	return err
}

// applyState applies the file's changes to the state of the preceding file.
func (f *File) applyState(s *State) (ended map[int64]int64, _ error) {
	err := f.with(func(file io.ReaderAt) error {
		changes, err := f.blocks(file, f.stateAt, f.summaryAt).next()
		if err != nil {
			return err
		}
		var ok bool
		if ended, ok = s.apply(changes); !ok {
			return f.damaged("has invalid leases or users")
		}
		return nil
	})
	return ended, err
}

// readVersions reads the whole file. What it has visited may be used only if it returns nil.
func (f *File) readVersions(progress func(bytes int) error, visit func(*mvcc.Version) error) error {
	return f.with(func(file io.ReaderAt) error {
		sum := sha256.New()
		in := io.TeeReader(io.NewSectionReader(file, 0, f.Size-sha256.Size), sum)
		if _, err := io.CopyN(io.Discard, in, int64(preambleBytes)); err != nil {
			return err
		}
		blocks, count := &blockReader{file: f, in: in, left: f.stateAt - int64(preambleBytes)}, int64(0)
		var v mvcc.Version
		for blocks.left > 0 {
			payload, err := blocks.next()
			if err == nil {
				err = progress(blockHeaderBytes + len(blocks.packed))
			}
			for d := (decoder{rest: payload}); err == nil && len(d.rest) > 0; count++ {
				if !d.version(&v) || v.Revision <= f.After || v.Revision > f.Revision {
					return f.damaged("has an invalid version of a key")
				}
				err = visit(&v)
			}
			if err != nil {
				return err
			}
		}
		if _, err := io.Copy(io.Discard, in); err != nil {
			return err
		}
		if count != f.Versions || !bytes.Equal(sum.Sum(nil), f.digest) {
			return f.damaged("is altered: its SHA-256 checksum does not match")
		}
		return progress(int(f.Size-f.stateAt) + preambleBytes)
	})
}

// blockReader reads the blocks of a section of a file.
type blockReader struct {
	file            *File
	in              io.Reader
	left            int64
	packed, payload []byte
}

func (f *File) blocks(file io.ReaderAt, start, end int64) *blockReader {
	return &blockReader{file: f, in: io.NewSectionReader(file, start, end-start), left: end - start}
}

// next returns the payload of a block, which is valid until the next call.
func (r *blockReader) next() ([]byte, error) {
	var header [blockHeaderBytes]byte
	if _, err := io.ReadFull(r.in, header[:]); err != nil {
		return nil, err
	}
	size := int64(binary.BigEndian.Uint32(header[:]))
	if r.left -= blockHeaderBytes + size; r.left < 0 {
		return nil, r.file.damaged("is altered: a block has an invalid length")
	}
	r.packed = slices.Grow(r.packed[:0], int(size))[:size]
	if _, err := io.ReadFull(r.in, r.packed); err != nil {
		return nil, err
	}
	length, err := snappy.DecodedLen(r.packed)
	if err == nil && int64(length) <= maxExpansion*size && crc32.Checksum(r.packed, castagnoli) == binary.BigEndian.Uint32(header[4:]) {
		if r.payload, err = snappy.Decode(r.payload[:cap(r.payload)], r.packed); err == nil {
			return r.payload, nil
		}
	}
	return nil, r.file.damaged("is altered: the checksum of a block does not match")
}
