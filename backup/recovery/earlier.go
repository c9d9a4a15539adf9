package recovery

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/proto/fields"
)

const (
	// earlierFormat is the version of a row of earlier marks: the fields of each, as varints.
	earlierFormat = 1
	// maxEarlier bounds a range's earlier marks that are superseded, and also the others.
	maxEarlier = 8
)

var (
	earlierRows = durable.Rows{Format: earlierFormat, BigEndian: true}
	// earlierPrefix precedes the range's ID in the key of a row.
	earlierPrefix, earlierEnd = durable.NodeKey("marks/"), durable.NodeKey("marks0")
)

func earlierKey(rangeID uint64) []byte {
	return binary.BigEndian.AppendUint64(slices.Clip(earlierPrefix), rangeID)
}

// earlierMark is a quiet interval that has left the marks row. It describes the history of a span, so it
// stays true while a release runs that does not update it.
type earlierMark struct {
	epoch uint64
	quiet
	// superseded is true once a sequencer has granted the range a revision, or has split or merged it.
	// Otherwise only new subscriptions have ended intervals since, as they do for a range without a quorum.
	superseded bool
}

// earlierMarks are those of one range, oldest first. A replica that stops needs the interval in which it
// stopped, however many follow. So a full list drops the new ones.
type earlierMarks struct {
	marks []earlierMark
	// stored is what the range's row has.
	stored []earlierMark
}

func (e *earlierMarks) add(m earlierMark) {
	alike := 0
	for _, other := range e.marks {
		if other.superseded == m.superseded {
			alike++
		}
	}
	if alike < maxEarlier {
		e.marks = append(e.marks, m)
	}
}

func (e *earlierMarks) supersede() {
	e.marks = e.marks[:min(len(e.marks), maxEarlier)]
	for i := range e.marks {
		e.marks[i].superseded = true
	}
}

// prune drops the marks that the node's replica has passed. A node without one cannot tell where the
// others are, and keeps the marks that are not superseded.
func (e *earlierMarks) prune(resolved int64, held bool) {
	e.marks = slices.DeleteFunc(e.marks, func(m earlierMark) bool {
		if held {
			return m.upTo <= resolved
		}
		return m.superseded
	})
}

// write updates the range's row, without an fsync.
func (e *earlierMarks) write(w pebble.Writer, rangeID uint64) error {
	key := earlierKey(rangeID)
	if len(e.marks) == 0 {
		return w.Delete(key, pebble.NoSync)
	}
	row := earlierRows.Begin(nil)
	for _, m := range e.marks {
		row = appendVarints(row, m.epoch, uint64(m.after), uint64(m.upTo), protowire.EncodeBool(m.superseded))
	}
	return w.Set(key, earlierRows.Seal(row, 0, key), pebble.NoSync)
}

// storeEarlier prunes the earlier marks, and writes the rows that have changed. It returns the number of
// ranges that it looked at. Neither replicas nor the engine are called under the lock, for which cuts wait.
func (m *Marks) storeEarlier(w pebble.Writer) (ranges int, _ error) {
	m.mu.Lock()
	if m.earlier == nil {
		m.earlier = make(map[uint64]*earlierMarks)
	}
	ids, replicas := slices.Sorted(maps.Keys(m.earlier)), m.replicas
	m.mu.Unlock()
	for _, id := range ids {
		var resolved int64
		var held bool
		if replicas != nil {
			resolved, held = replicas(id)
		}
		m.mu.Lock()
		e := m.earlier[id]
		e.prune(resolved, held)
		next := earlierMarks{marks: slices.Clone(e.marks)}
		m.mu.Unlock()
		if !slices.Equal(next.marks, e.stored) {
			if err := next.write(w, id); err != nil {
				return 0, err
			}
			e.stored = next.marks
		}
		m.mu.Lock()
		if len(e.marks) == 0 {
			delete(m.earlier, id)
		}
		m.mu.Unlock()
	}
	return len(ids), nil
}

// readEarlier returns the stored earlier marks by range. After an error it also returns those that it could read.
func readEarlier(r pebble.Reader) (map[uint64][]earlierMark, error) {
	all := make(map[uint64][]earlierMark)
	var damage error
	err := pebblerow.Visit(r, earlierPrefix, earlierEnd, func(key, row []byte) error {
		id := key[len(earlierPrefix):]
		if len(id) != 8 {
			return nil
		}
		marks, err := decodeEarlier(key, row)
		if err != nil {
			damage = fmt.Errorf("row of earlier marks: %w", err)
			marks = []earlierMark{{superseded: true}} // It proves nothing, and pruning it deletes the row.
		}
		all[binary.BigEndian.Uint64(id)] = marks
		return nil
	})
	return all, errors.Join(damage, err)
}

// decodeEarlier reads a row of earlier marks.
func decodeEarlier(key, row []byte) (marks []earlierMark, _ error) {
	payload, err := earlierRows.Open("row of earlier marks", key, row)
	in := fields.Reader{Rest: payload}
	for len(in.Rest) > 0 {
		marks = append(marks, earlierMark{in.Uvarint(), quiet{int64(in.Uvarint()), int64(in.Uvarint())}, in.Uvarint() != 0})
	}
	if in.Bad {
		err = errCutOff
	}
	return marks, err
}
