package integrity

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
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

// row is a change of the stored journal. A nil value deletes.
type row struct{ key, value []byte }

func rowOf(key []byte, x times) row {
	value := binary.BigEndian.AppendUint64(sealed.Begin(nil), uint64(x.checked))
	return row{key, sealed.Seal(binary.BigEndian.AppendUint64(value, uint64(x.passed)), 0, key)}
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
	j := &ScrubJournal{rows: rows{db: db, guard: guard}}
	j.mu.parts = []part{{}}
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: sharedKey, UpperBound: rowsEnd})
	if err != nil {
		return j
	}
	for ok := it.First(); ok; ok = it.Next() {
		x := timesOf(it.Key(), it.Value())
		switch start, isPart := bytes.CutPrefix(it.Key(), partPrefix); {
		case !isPart:
			j.mu.shared = x
		case len(start) == 0:
			j.mu.parts[0].times = x
		default:
			j.mu.parts = append(j.mu.parts, part{bytes.Clone(start), x})
		}
	}
	if it.Close() != nil {
		j.mu.parts = []part{{}}
	}
	return j
}

// rows stores a journal. It has a lock of its own, so that the status never waits for the disk.
type rows struct {
	db    *pebble.DB
	guard func(write func() error) error

	mu     sync.Mutex
	synced time.Time
}

// write commits changes in the order in which they are made.
func (r *rows) write(now time.Time, change func() []row) {
	r.mu.Lock()
	defer r.mu.Unlock()
	changes, opts := change(), pebble.NoSync
	if now.Sub(r.synced) >= syncInterval {
		r.synced, opts = now, pebble.Sync
	}
	// A failure is a fault of the engine, which the node reports.
	_ = r.guard(func() (err error) {
		b := r.db.NewBatch()
		for _, c := range changes {
			if c.value == nil {
				err = errors.Join(err, b.Delete(c.key, nil))
			} else {
				err = errors.Join(err, b.Set(c.key, c.value, nil))
			}
		}
		return errors.Join(err, b.Commit(opts), b.Close())
	})
}
