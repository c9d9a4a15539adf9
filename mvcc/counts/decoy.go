package counts

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc/keys"
)

// Releases up to 0.5.0 keep their counts in a checkpoint, and ignore the rows of this one. The decoy
// is a checkpoint in their format that makes a rollback safe:
//
//   - Its only run is invalid, so they count all keys when they start.
//   - Its floor is above every revision, so they take each creation or deletion for late, and add a
//     row in the batch that applies it. A snapshot adds a row too, and a checkpoint changes the floor.
//
// So while the decoy is intact, no such release has changed a count, even if it crashed.
const (
	checkpointPrefix      = "counts."
	checkpointFormat byte = 1
)

// decoyRows are the keys after checkpointPrefix, and their values. The invalid span ends where no
// range does, so that the row of a snapshot differs from it.
var decoyRows = [][2][]byte{
	{[]byte("floor"), binary.AppendUvarint([]byte{checkpointFormat}, 1<<62)},
	{appendSpan([]byte("invalid."), span{end: []byte("\xff\xff\xff\xff end of the decoy")}), {checkpointFormat}},
}

// decoyRun is an empty run: flags, anchor (4), asOf, count, origin and length of its history.
var decoyRun = []byte{checkpointFormat, 0, 0, 0, 0, 0, 0, 0, 0, 0}

func stageDecoy(b *pebble.Batch) error {
	err := b.Set([]byte{keys.CountPrefix}, decoyRun, nil)
	for _, row := range decoyRows {
		err = errors.Join(err, b.Set(append(keys.MVCCMeta(checkpointPrefix), row[0]...), row[1], nil))
	}
	return err
}

// checkDecoy reports whether the engine has the rows of the decoy and no others of their kind, and
// whether it has any of that kind.
func checkDecoy(engine pebble.Reader) (intact, found bool, err error) {
	rows, same := 0, 0
	err = visit(engine, keys.MVCCMeta(checkpointPrefix), func(rest, row []byte) error {
		if rows < len(decoyRows) && bytes.Equal(rest, decoyRows[rows][0]) && bytes.Equal(row, decoyRows[rows][1]) {
			same++
		}
		rows++
		return nil
	})
	return rows == len(decoyRows) && same == rows, rows > 0, err
}
