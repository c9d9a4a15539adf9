package mvcc

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/cockroachdb/crlib/crbytes"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proto/fields"
)

// This file keeps the keys and headers of rows while the rows go to SSTables, so that
// indexes and counts can be derived without reading the values again.

// outlineHeadBytes of each value are kept.
const outlineHeadBytes = 36

// blockBytes are written to the file at a time.
const blockBytes = 256 << 10

// Outline has the key, the size and the first bytes of each row. It gives up if it cannot store them.
// A new one is empty and complete.
type Outline struct {
	// Create returns the file for what exceeds one block. The caller must Close the outline.
	Create func() (scratch.RunFile, error)

	// rows follow the blocks. Each has three uvarints: the bytes that its key shares with the previous
	// one, the other bytes of its key, and the size of its value. Those other bytes and its head follow.
	rows      []byte
	lastKey   []byte
	file      scratch.RunFile
	blocks    []block
	abandoned bool
}

type block struct {
	size     int
	checksum uint32
}

// Add notes the next row.
func (o *Outline) Add(key, value []byte) {
	if o.abandoned {
		return
	}
	shared := crbytes.CommonPrefix(o.lastKey, key)
	o.lastKey = append(o.lastKey[:shared], key[shared:]...)
	b := binary.AppendUvarint(o.rows, uint64(shared))
	b = binary.AppendUvarint(b, uint64(len(key)-shared))
	b = binary.AppendUvarint(b, uint64(len(value)))
	o.rows = append(append(b, key[shared:]...), value[:min(len(value), outlineHeadBytes)]...)
	if len(o.rows) >= blockBytes {
		if err := o.writeBlock(); err != nil {
			o.Close() // Its user reads the rows again.
		}
	}
}

func (o *Outline) writeBlock() error {
	if o.file == nil {
		file, err := o.Create()
		if err != nil {
			return err
		}
		o.file = file
	}
	o.blocks = append(o.blocks, block{len(o.rows), crc32.Checksum(o.rows, castagnoli)})
	_, err := o.file.Write(o.rows)
	o.rows = o.rows[:0]
	return err
}

// Close frees the outline, which is incomplete from then on. It may be called again.
func (o *Outline) Close() {
	if o.file != nil {
		_ = o.file.Close() // Its content is discarded.
	}
	*o = Outline{abandoned: true}
}

// FileBytes returns the size of its file.
func (o *Outline) FileBytes() int64 { return int64(len(o.blocks)) * blockBytes }

// Complete reports whether o is not nil and has every row that was added.
func (o *Outline) Complete() bool { return o != nil && !o.abandoned }

// Each visits the rows of a complete outline in the order in which they were added. The arguments
// of visit are valid during the call, and must not be changed.
func (o *Outline) Each(visit func(key, head []byte, valueBytes int) error) error {
	var key, rows []byte
	var offset int64
	for _, b := range o.blocks {
		rows = slices.Grow(rows[:0], b.size)[:b.size]
		if n, err := o.file.ReadAt(rows, offset); n < b.size {
			return fmt.Errorf("read a scratch file: %w", err)
		}
		if crc32.Checksum(rows, castagnoli) != b.checksum {
			return scratch.ErrCorrupt
		}
		if err := eachRow(rows, &key, visit); err != nil {
			return err
		}
		offset += int64(b.size)
	}
	return eachRow(o.rows, &key, visit)
}

// eachRow decodes the rows that follow a key, and leaves the last one's there.
func eachRow(rows []byte, key *[]byte, visit func(key, head []byte, valueBytes int) error) error {
	for r := (fields.Reader{Rest: rows}); len(r.Rest) > 0; {
		shared, unshared, size := r.Uvarint(), r.Uvarint(), r.Uvarint()
		*key = append((*key)[:shared], r.Take(unshared)...)
		if err := visit(*key, r.Take(min(size, outlineHeadBytes)), int(size)); err != nil {
			return err
		}
	}
	return nil
}
