package etcdfile

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"slices"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/fields"
)

// A database is never stored: its pages are built from the sorted rows while it is sent. But it begins with its meta pages,
// which name its size and its root. So a rehearsal first builds it from the sizes of the rows alone.
//
// In the sort, a row is its size (4 bytes) and the size of its packed value (4). The row follows without that value, and the
// value last. A value that the engine has not compressed stays in the row. For one that it has, the offset at which it
// belongs (4) precedes the row.
const rowSizeBytes, sortedHeaderBytes = 4, 8

// chunkBytes is the size of the writes of a Database, unless a row is larger.
const chunkBytes = 256 << 10

var errLayoutChanged = errors.New("etcdfile: the database differs from its rehearsal")

// Builder collects the versions of an etcd database in scratch space.
type Builder struct {
	rows *scratch.Sorter
	// count and bytes are those of all rows.
	count, bytes int64
	key, sorted  []byte
}

// NewBuilder returns an empty builder. The caller closes it, or the database that it has made.
func NewBuilder(space scratch.Space) *Builder {
	rows := scratch.NewSorter(space, scratch.DefaultSortBytes)
	rows.KeepHeads(rowSizeBytes)
	return &Builder{rows: rows}
}

// Add copies a version. Versions may come in any order, and of those with one place only one counts.
func (b *Builder) Add(v *mvcc.Version) error {
	var rowBytes int
	sorted := le.AppendUint64(b.sorted[:0], 0)
	if v.Packed {
		valueBytes, err := mvcc.UnpackedLen(v.Value)
		if err != nil {
			return err
		}
		le.PutUint32(sorted[rowSizeBytes:], uint32(len(v.Value)))
		sorted = le.AppendUint32(sorted, 0)
		row := len(sorted)
		sorted = fields.AppendLength(appendBeforeValue(sorted, v), valueField, valueBytes)
		le.PutUint32(sorted[sortedHeaderBytes:], uint32(len(sorted)-row))
		sorted = appendAfterValue(sorted, v)
		rowBytes = len(sorted) - row + valueBytes
		sorted = append(sorted, v.Value...)
	} else {
		sorted = appendBeforeValue(sorted, v)
		if !v.Tombstone {
			sorted = appendBytesField(sorted, valueField, v.Value)
		}
		sorted = appendAfterValue(sorted, v)
		rowBytes = len(sorted) - sortedHeaderBytes
	}
	le.PutUint32(sorted, uint32(rowBytes))
	b.key = appendPlace(b.key[:0], v.Place, v.Tombstone)
	b.sorted = sorted
	b.count++
	b.bytes += int64(len(b.key) + rowBytes)
	return b.rows.Add(b.key, sorted)
}

// unpackRow returns the row of a record that Add has made. It may use buffer.
func unpackRow(sorted []byte, buffer *[]byte) ([]byte, error) {
	packedBytes, rest := int(le.Uint32(sorted[rowSizeBytes:])), sorted[sortedHeaderBytes:]
	if packedBytes == 0 {
		return rest, nil
	}
	at, row, packed := le.Uint32(rest), rest[4:len(rest)-packedBytes], rest[len(rest)-packedBytes:]
	whole := slices.Grow((*buffer)[:0], int(le.Uint32(sorted)))
	whole, err := mvcc.AppendUnpacked(append(whole, row[:at]...), packed)
	*buffer = append(whole, row[at:]...)
	return *buffer, err
}

// Finish returns the database of the versions and a state, which must not change afterwards. step is told the size of
// each row, and stops the work with its error.
func (b *Builder) Finish(s *State, step func(bytes int) error) (*Database, error) {
	d := &Database{rows: b.rows, rowBytes: b.bytes / max(b.count, 1), state: s}
	w := newWriter(io.Discard, d.rowBytes)
	var blank []byte
	err := b.rows.EachHead(func(key, head []byte) error {
		size := int(le.Uint32(head))
		if err := step(size); err != nil {
			return err
		}
		blank = slices.Grow(blank[:0], size)
		return w.addRow(key, blank[:size])
	})
	if err != nil {
		return nil, err
	}
	if d.head, err = w.finish(s); err != nil {
		return nil, err
	}
	d.size = w.size()
	return d, nil
}

// Close frees the scratch space.
func (b *Builder) Close() error { return b.rows.Close() }

// Database is an etcd database that is ready to be written.
type Database struct {
	rows *scratch.Sorter
	// rowBytes is the mean size of a row.
	rowBytes int64
	state    *State
	// head is the meta pages.
	head []byte
	size int64
}

// Size returns the length of the database.
func (d *Database) Size() int64 { return d.size }

// Send writes the database to out. Errors: those of out, scratch.ErrNoSpace, scratch.ErrCorrupt.
func (d *Database) Send(out io.Writer) error {
	chunks := bufio.NewWriterSize(out, chunkBytes)
	_, _ = chunks.Write(d.head) // It fits the buffer.
	w := newWriter(chunks, d.rowBytes)
	var buffer []byte
	err := d.rows.Each(func(key, sorted []byte) error {
		row, err := unpackRow(sorted, &buffer)
		if err != nil {
			return err
		}
		return w.addRow(key, row)
	})
	if err != nil {
		return err
	}
	head, err := w.finish(d.state)
	switch {
	case err != nil:
		return err
	case !bytes.Equal(head, d.head):
		return errLayoutChanged
	}
	return chunks.Flush()
}

// Close frees the scratch space.
func (d *Database) Close() error { return d.rows.Close() }
