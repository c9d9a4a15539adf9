package archive

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/golang/snappy"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/fields"
)

const (
	// tailBytes at the end of a file are read at once. They usually hold the state and the summary.
	tailBytes = 16 << 10
	// A state block of up to keptStateBytes stays in memory, which saves a request for each file.
	keptStateBytes = 1 << 10
)

// File is one file of a backup. Its summary is checked, and its versions are not read yet.
type File struct {
	Summary
	Size int64

	location           *Location
	name               string
	digest             []byte
	stateAt, summaryAt int64
	// kept holds the bytes from keptAt on.
	kept   []byte
	keptAt int64
}

func (f *File) damaged(what string) error { return damaged(f.name, "%s; copy it again", what) }

// readSummary checks both ends of a file.
func (l *Location) readSummary(o Object) (*File, error) {
	f := &File{location: l, name: o.Name, Size: o.Size}
	switch {
	case o.Size < 0:
		return nil, f.damaged("is not a regular file")
	case o.Size < int64(preambleBytes):
		return nil, f.damaged("is truncated")
	}
	tailAt := max(f.Size-tailBytes, 0)
	tail, err := f.bytes(tailAt, f.Size)
	if err != nil {
		return nil, err
	}
	f.kept, f.keptAt = tail, tailAt
	if err := f.readEnds(); err != nil {
		return nil, err
	}
	if f.kept = nil; f.stateAt >= tailAt && f.summaryAt-f.stateAt <= keptStateBytes {
		f.kept, f.keptAt = bytes.Clone(tail[f.stateAt-tailAt:f.summaryAt-tailAt]), f.stateAt
	}
	return f, nil
}

// source remembers the failure of a store, which a decoder above it would report as corruption.
type source struct {
	io.Reader
	err error
}

func (s *source) Read(b []byte) (int, error) {
	n, err := s.Reader.Read(b)
	if err != nil && err != io.EOF {
		s.err = err
	}
	return n, err
}

// read calls use with a section of the file.
func (f *File) read(start, end int64, use func(io.Reader) error) (err error) {
	var in source
	if start >= f.keptAt && end <= f.keptAt+int64(len(f.kept)) {
		in.Reader = bytes.NewReader(f.kept[start-f.keptAt : end-f.keptAt])
	} else {
		section, err := f.location.Store.Open(f.name, start, end-start)
		if errors.Is(err, fs.ErrNotExist) {
			return f.damaged("is missing")
		} else if err != nil {
			return err
		}
		defer section.Close()
		in.Reader = section
	}
	switch err = use(&in); {
	case errors.Is(in.err, fs.ErrNotExist):
		return f.damaged("is missing")
	case in.err != nil:
		return in.err
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return f.damaged("is truncated")
	}
	return err
}

func (f *File) bytes(start, end int64) ([]byte, error) {
	b := make([]byte, end-start)
	return b, f.read(start, end, func(in io.Reader) error {
		_, err := io.ReadFull(in, b)
		return err
	})
}

// block returns the payload of the block at start.
func (f *File) block(start, end int64) (payload []byte, _ error) {
	err := f.read(start, end, func(in io.Reader) (err error) {
		payload, err = (&blockReader{file: f, in: in, left: end - start}).next()
		return err
	})
	return payload, err
}

func (f *File) readEnds() error {
	preamble, err := f.bytes(0, int64(preambleBytes))
	if err != nil {
		return err
	}
	signed, sum := preamble[:preambleBytes-4], binary.BigEndian.Uint32(preamble[preambleBytes-4:])
	footerAt, format := f.Size-footerBytes, binary.BigEndian.Uint32(preamble[len(magic):])
	switch {
	case !bytes.HasPrefix(preamble, []byte(magic)):
		return f.damaged("is not a Hawser backup file")
	case sum != crc32.Checksum(signed, castagnoli) || format == 0:
		return f.damaged("is altered")
	case format > fileFormat:
		return &durable.NewerFormatError{What: strings.TrimSuffix(f.location.Store.String(), "/") + "/" + f.name, Format: format, Known: fileFormat}
	case footerAt < 0:
		return f.damaged("is truncated")
	}
	footer, err := f.bytes(footerAt, f.Size)
	if err != nil {
		return err
	}
	f.stateAt, f.summaryAt, f.digest = int64(binary.BigEndian.Uint64(footer)), int64(binary.BigEndian.Uint64(footer[8:])), footer[16:]
	if f.stateAt < int64(preambleBytes) || f.summaryAt <= f.stateAt || footerAt <= f.summaryAt {
		return f.damaged("is truncated or altered")
	}
	summary, err := f.block(f.summaryAt, footerAt)
	if err == nil && (json.Unmarshal(summary, &f.Summary) != nil || !f.valid() || format < fileFormat && f.Encrypted() != (format == encryptedFormat)) {
		return f.damaged("has an invalid summary")
	}
	return err
}

// applyState applies the file's changes to the state of the preceding file.
func (f *File) applyState(s *State) error {
	err := f.applyPublicState(s)
	if err == nil && s.sealed != nil {
		s.Auth, err = f.unseal(s.sealed)
		s.sealed = nil
	}
	return err
}

// applyPublicState is applyState without decryption. It leaves encrypted users sealed.
func (f *File) applyPublicState(s *State) error {
	changes, err := f.block(f.stateAt, f.summaryAt)
	if err == nil && !s.apply(changes, f.Encrypted()) {
		return f.damaged("has invalid leases or users")
	}
	return err
}

// readChecked gives use the section of the versions, and then checks the SHA-256 of the whole file.
func (f *File) readChecked(use func(versions io.Reader) error) error {
	return f.read(0, f.Size-sha256.Size, func(file io.Reader) error {
		sum := sha256.New()
		in := io.TeeReader(file, sum)
		if _, err := io.CopyN(io.Discard, in, int64(preambleBytes)); err != nil {
			return err
		}
		// An altered age header looks like a wrong key. The checksum tells them apart.
		failed := use(io.LimitReader(in, f.stateAt-int64(preambleBytes)))
		if failed != nil && !errors.Is(failed, ErrKey) {
			return failed
		}
		if _, err := io.Copy(io.Discard, in); err != nil {
			return err
		}
		if !bytes.Equal(sum.Sum(nil), f.digest) {
			return f.damaged("is altered: its SHA-256 checksum does not match")
		}
		return failed
	})
}

// checkDigest reads the whole file without decrypting it.
func (f *File) checkDigest() error { return f.readChecked(func(io.Reader) error { return nil }) }

// readVersions reads the whole file. What it has visited may be used only if it returns nil.
func (f *File) readVersions(progress func(bytes int) error, visit func(*mvcc.Version) error) error {
	unreported := f.Size
	err := f.readChecked(func(section io.Reader) (err error) {
		if f.Encrypted() {
			if section, err = f.decrypt(section); err != nil {
				return err
			}
		}
		in := bufio.NewReaderSize(section, blockHeaderBytes)
		blocks, count := &blockReader{file: f, in: in, left: f.stateAt - int64(preambleBytes)}, int64(0)
		var v mvcc.Version
		for {
			if _, err := in.Peek(1); err == io.EOF {
				break
			} else if err != nil {
				return err
			}
			payload, err := blocks.next()
			if err == nil {
				unreported -= int64(blockHeaderBytes + len(blocks.packed))
				err = progress(blockHeaderBytes + len(blocks.packed))
			}
			for d := (decoder{fields.Reader{Rest: payload}}); err == nil && len(d.Rest) > 0; count++ {
				if !d.version(&v) || v.Revision <= f.After || v.Revision > f.Revision {
					return f.damaged("has an invalid version of a key")
				}
				err = visit(&v)
			}
			if err != nil {
				return err
			}
		}
		if count != f.Versions {
			return f.damaged("is altered: it does not have the versions that its summary counts")
		}
		return nil
	})
	if err != nil {
		return err
	}
	return progress(int(unreported))
}

// blockReader reads the blocks of a section of a file.
type blockReader struct {
	file *File
	in   io.Reader
	// left bounds the bytes that remain.
	left            int64
	packed, payload []byte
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
