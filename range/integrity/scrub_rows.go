package integrity

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
)

const journalFormat = 1

// syncInterval bounds the work that a crash of an otherwise idle node loses.
const syncInterval = 10 * time.Second

// The rows of a journal, in key order. Earlier releases never look at them.
var (
	sharedKey  = durable.NodeKey("scrub")
	partPrefix = durable.NodeKey("scrub/")
	rowsEnd    = durable.NodeKey("scrub0")

	sealed = durable.Rows{Format: journalFormat, BigEndian: true}
)

func partKey(start []byte) []byte { return slices.Concat(partPrefix, start) }

// stageTimes writes the row of the journal with a key.
func stageTimes(b *pebble.Batch, key []byte, x times) error {
	value := binary.BigEndian.AppendUint64(sealed.Begin(nil), uint64(x.checked))
	return b.Set(key, sealed.Seal(binary.BigEndian.AppendUint64(value, uint64(x.passed)), 0, key), nil)
}

// timesOf takes a row that it cannot decode for "never".
func timesOf(key, value []byte) times {
	payload, err := sealed.Open("scrub journal", key, value)
	if err != nil || len(payload) != 16 {
		return times{}
	}
	return times{int64(binary.BigEndian.Uint64(payload)), int64(binary.BigEndian.Uint64(payload[8:]))}
}

// openScrubJournal reads a node's journal. An unreadable one is empty, which only brings the next pass
// forward. guard runs each write to the engine.
func openScrubJournal(db *pebble.DB, guard func(write func() error) error) *ScrubJournal {
	j := &ScrubJournal{db: db, guard: guard}
	j.mu.parts = []part{{}}
	err := pebblerow.Visit(db, sharedKey, rowsEnd, func(key, value []byte) error {
		x := timesOf(key, value)
		switch start, isPart := bytes.CutPrefix(key, partPrefix); {
		case !isPart:
			j.mu.shared = x
		case len(start) == 0:
			j.mu.parts[0].times = x
		default:
			j.mu.parts = append(j.mu.parts, part{bytes.Clone(start), x})
		}
		return nil
	})
	if err != nil {
		j.mu.parts = []part{{}}
	}
	return j
}

// write commits what change stages under mu, in the order in which the changes are made.
func (j *ScrubJournal) write(now time.Time, change func(*pebble.Batch) error) {
	j.writing.Lock()
	defer j.writing.Unlock()
	b, opts := new(pebble.Batch), pebble.NoSync
	j.mu.Lock()
	err := change(b)
	j.mu.Unlock()
	if now.Sub(j.synced) >= syncInterval {
		j.synced, opts = now, pebble.Sync
	}
	// A failure is a fault of the engine, which the node reports.
	_ = j.guard(func() error { return errors.Join(err, j.db.Apply(b, opts)) })
}
