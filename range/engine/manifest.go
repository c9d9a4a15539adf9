package engine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"

	"github.com/hawser-kv/hawser/proto/fields"
)

// checkManifest refuses an engine whose manifest is damaged. The engine takes a
// record that it cannot read for the end of the manifest, for so a crash leaves
// it: it would go on with the tables of long ago and without the logs that were
// dropped since. What a crash leaves is cut off; it is damage if a good record
// follows, or if the bad one is there to its last byte. It returns whether there is
// a manifest, and what it says of the logs.
func (d *dataDir) checkManifest() (exists bool, firstLog uint64, err error) {
	if _, err := d.fs.Stat(d.enginePath()); errors.Is(err, os.ErrNotExist) {
		return false, 0, nil
	}
	desc, err := pebble.Peek(d.enginePath(), d.fs)
	switch {
	case err != nil:
		return false, 0, explain(d.path, "open the engine", err)
	case !desc.Exists:
		return false, 0, nil
	}
	name := d.fs.PathBase(desc.ManifestFilename)
	f, err := d.fs.Open(desc.ManifestFilename)
	if errors.Is(err, os.ErrNotExist) {
		return false, 0, fmt.Errorf("%s: the manifest %s is missing: %w", d.path, name, ErrDamaged)
	}
	if err != nil {
		return false, 0, explain(d.path, "open the engine", err)
	}
	defer func() { _ = f.Close() }() // read only
	records, good := record.NewReader(f, 0), int64(0)
	for err == nil {
		var r io.Reader
		if r, err = records.Next(); err != nil {
			break
		}
		var edit []byte
		if edit, err = io.ReadAll(r); err == nil {
			good = records.Offset()
			firstLog = max(firstLog, firstLogOf(edit))
		}
	}
	if !errors.Is(err, io.EOF) { // a crash has cut it off, or it is damaged
		rest, err := io.ReadAll(io.NewSectionReader(f, good, math.MaxInt64-good))
		if err != nil {
			return false, 0, fmt.Errorf("%s: read the manifest: %w", d.path, err)
		}
		rest = skipLeadingChunks(rest, good)
		if !cutOff(rest[:min(len(rest), maxSearchBytes)]) {
			return false, 0, fmt.Errorf("%s: the manifest %s is unreadable after byte %d: %w", d.path, name, good, ErrDamaged)
		}
	}
	if good == 0 { // the engine writes its first record before it says which manifest is its own
		return false, 0, fmt.Errorf("%s: the manifest %s is empty: %w", d.path, name, ErrDamaged)
	}
	return true, firstLog, nil
}

// firstLogOf returns the number of the first log that is still needed once a record
// of the manifest is written, 0 if the record does not say. A record is a list of
// numbers and what belongs to each; this one comes first, or after the comparer's name.
func firstLogOf(edit []byte) uint64 {
	const comparer, firstLog = 1, 2
	in := fields.Reader{Rest: edit}
	tag := in.Uvarint()
	if tag == comparer {
		in.Bytes()
		tag = in.Uvarint()
	}
	if tag != firstLog {
		return 0
	}
	return in.Uvarint()
}

// maxSearchBytes bounds how far behind an unreadable record others are looked
// for: some hundred records.
const maxSearchBytes = 1 << 20

// skipLeadingChunks returns b from the first unreadable chunk on. b starts with an unreadable
// record at the given offset of the manifest. Pebble writes each block of a record with a separate
// call, so a crash can leave intact chunks before the missing one.
func skipLeadingChunks(b []byte, offset int64) []byte {
	const firstChunk, middleChunk = 2, 3
	size := logBlock - int(offset%logBlock)
	if size < chunkHeader { // padding: the record starts in the next block
		b, size = b[min(size, len(b)):], logBlock
	}
	// Every chunk of a record except the last fills its block.
	for kind := byte(firstChunk); len(b) >= size; kind = middleChunk {
		if b[6] != kind || int(binary.LittleEndian.Uint16(b[4:])) != size-chunkHeader ||
			binary.LittleEndian.Uint32(b) != masked(b[6:size]) {
			break
		}
		b, size = b[size:], logBlock
	}
	return b
}

// cutOff reports whether b, which begins with a chunk that cannot be read, is
// what a crash leaves of records that were written one after the other.
func cutOff(b []byte) bool {
	if len(b) > chunkHeader {
		for kind := range byte(4) {
			// Good but for its length or type, which the checksum would know.
			if masked(append([]byte{kind + 1}, b[chunkHeader:]...)) == binary.LittleEndian.Uint32(b) {
				return false
			}
		}
	}
	for i := range b {
		end, whole := chunk(b[i:])
		if whole {
			return false
		}
		if i == 0 && end == len(b) && b[len(b)-1] != 0 {
			return false
		}
	}
	return true
}
