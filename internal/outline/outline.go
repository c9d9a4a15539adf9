// Package outline keeps the keys of large rows in memory while the rows go to SSTables, so that
// indexes and counts can be derived without reading the values again.
package outline

import "encoding/binary"

// HeadBytes of each value are kept.
const HeadBytes = 32

const (
	maxBytes = 16 << 20
	// From trialBytes on, the rows must be minSaving times as large as their outline. Smaller rows
	// are cheap to read again.
	trialBytes = 256 << 10
	minSaving  = 8
)

// Outline has the key, the size and the first bytes of each row. It gives up if that takes too much
// memory. The zero value is empty and complete.
type Outline struct {
	rows      []byte
	rowBytes  int64
	abandoned bool
}

// Add notes the next row.
func (o *Outline) Add(key, value []byte) {
	if o.abandoned {
		return
	}
	b := binary.LittleEndian.AppendUint32(o.rows, uint32(len(key)))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(value)))
	o.rows = append(append(b, key...), value[:min(len(value), HeadBytes)]...)
	o.rowBytes += int64(len(key) + len(value))
	if n := int64(len(o.rows)); n > maxBytes || n > trialBytes && n*minSaving > o.rowBytes {
		*o = Outline{abandoned: true}
	}
}

// Complete reports whether o is not nil and has every row that was added.
func (o *Outline) Complete() bool { return o != nil && !o.abandoned }

// Each visits the rows of a complete outline in the order in which they were added. The arguments
// of visit stay valid, and must not be changed.
func (o *Outline) Each(visit func(key, head []byte, valueBytes int) error) error {
	for b := o.rows; len(b) > 0; {
		keyEnd, size := 8+int(binary.LittleEndian.Uint32(b)), int(binary.LittleEndian.Uint32(b[4:]))
		end := keyEnd + min(size, HeadBytes)
		if err := visit(b[8:keyEnd], b[keyEnd:end], size); err != nil {
			return err
		}
		b = b[end:]
	}
	return nil
}
