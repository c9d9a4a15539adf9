package durable

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

// DamagedError is returned by Rows.Open for a row that is not what Seal made, unless Rows.Corrupt is set.
type DamagedError struct {
	// Reason is for people.
	Reason string
}

func (e *DamagedError) Error() string { return "damaged: " + e.Reason }

// Rows is a kind of sealed rows:
//
//	format (1) | payload | CRC-32C (4)
//
// The checksum covers the key, the format and the payload, so a row that is found
// under another key is as damaged as one with a flipped bit.
type Rows struct {
	// Format is the version that this release writes, and the only one that it reads.
	Format byte
	// BigEndian is the order of the checksum's bytes; it is part of the format.
	BigEndian bool
	// Corrupt is the owner's error for damage, or nil.
	Corrupt error
}

// RowOverhead is what sealing adds to a payload, in bytes.
const RowOverhead = 1 + sumSize

const sumSize = 4

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Begin appends the format. The payload follows, and then Seal.
func (r Rows) Begin(dst []byte) []byte { return append(dst, r.Format) }

// Seal ends the row that Begin began at dst[start:].
func (r Rows) Seal(dst []byte, start int, key []byte) []byte {
	sum := checksum(key, dst[start:])
	if r.BigEndian {
		return binary.BigEndian.AppendUint32(dst, sum)
	}
	return binary.LittleEndian.AppendUint32(dst, sum)
}

// Open checks a row and returns its payload, which aliases row. Errors: Corrupt or else a
// *DamagedError, and a *NewerFormatError. what names the kind of row in them.
func (r Rows) Open(what string, key, row []byte) ([]byte, error) {
	damaged := func(format string, args ...any) error {
		reason := fmt.Sprintf(format, args...)
		if r.Corrupt != nil {
			return fmt.Errorf("%w: %s %x: %s", r.Corrupt, what, key, reason)
		}
		return &DamagedError{Reason: reason}
	}
	if len(row) < RowOverhead {
		return nil, damaged("%d bytes long", len(row))
	}
	body, tail := row[:len(row)-sumSize], row[len(row)-sumSize:]
	sum := binary.LittleEndian.Uint32(tail)
	if r.BigEndian {
		sum = binary.BigEndian.Uint32(tail)
	}
	if want := checksum(key, body); sum != want {
		return nil, damaged("checksum %08x, want %08x", sum, want)
	}
	// The format is judged after the checksum: a damaged first byte is damage, not a
	// newer version.
	switch f := body[0]; {
	case f > r.Format:
		return nil, &NewerFormatError{What: fmt.Sprintf("%s %x", what, key), Format: uint32(f), Known: uint32(r.Format)}
	case f < r.Format:
		return nil, damaged("format %d", f)
	}
	return body[1:], nil
}

func checksum(key, body []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, body)
}
