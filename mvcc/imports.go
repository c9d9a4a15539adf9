package mvcc

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/importmark"
)

// lastImportKey holds rowFormat and a revision (8).
var lastImportKey = durable.MVCCMeta("last-import")

// lastImport is a revision above which the store has no imported version (R18). Above it, a key's create revision
// tells since when it exists here. It only rises.
type lastImport struct {
	db       *pebble.DB
	revision atomic.Int64
	raising  sync.Mutex
}

func (l *lastImport) load(s *Store) error {
	l.db = s.db
	row, err := s.metaRow(lastImportKey)
	switch {
	case err != nil || row == nil:
		return err
	case len(row) != 9 || row[0] != rowFormat:
		return fmt.Errorf("%w: last import %x", errCorruptRow, row)
	}
	l.revision.Store(int64(binary.BigEndian.Uint64(row[1:])))
	return nil
}

// cover is called before a version is counted. It needs no fsync, because the WAL keeps the order.
func (l *lastImport) cover(origin importmark.Origin, rev int64) error {
	if origin == importmark.Ordinary || l == nil {
		return nil
	}
	l.raising.Lock()
	defer l.raising.Unlock()
	if rev <= l.revision.Load() {
		return nil
	}
	if err := l.db.Set(lastImportKey, binary.BigEndian.AppendUint64([]byte{rowFormat}, uint64(rev)), pebble.NoSync); err != nil {
		return fmt.Errorf("mvcc: record the import at %d: %w", rev, err)
	}
	l.revision.Store(rev)
	return nil
}

// stepToCreation moves the cursor from a put of the key c.prefix to the one that created the key in this store, or
// to the first at or below after. It returns that version's revision. Like the history of any other key, it
// does not rely on version numbers.
func (c *cursor) stepToCreation(r row, after int64) (int64, error) {
	for r.modRevision > after && r.origin != importmark.ImportAdded && r.createRevision != r.modRevision {
		var older row
		if c.it.Next() {
			older, _ = rowOfKey(c.it.Key())
		} else if err := c.it.Error(); err != nil {
			return 0, err
		}
		if !bytes.Equal(older.prefix, c.prefix) { // A compaction has removed the rest.
			c.seek = appendVersionSuffix(append(c.seek[:0], c.prefix...), r.modRevision, r.sub)
			c.it.SeekGE(c.seek)
			return after, c.it.Error()
		}
		r = older
		if err := c.readVersion(&r, withoutValue); err != nil {
			return 0, err
		}
	}
	return r.modRevision, nil
}

// adopt gives the effect of an import's put the source's numbers, and reports whether the key lacks them. old is
// the key's head.
func (e *Effect) adopt(n importmark.Numbers, old Head) (changes bool) {
	had := importmark.Numbers{CreateRevision: old.createRevision, SourceRevision: old.sourceRevision, Version: old.version}
	e.Origin, e.CreateRevision, e.Version = importmark.ImportOrigin(had.Version > 0), n.CreateRevision, n.Version
	e.SourceRevision = n.SourceRevision
	return had != n
}

// sourceNumber returns twice the distance from the create revision to the source revision, plus 1 if the origin
// is Replaced.
func (v *version) sourceNumber() uint64 {
	return uint64(v.sourceRevision-v.createRevision)<<1 | uint64(v.origin-importmark.ImportAdded)
}

// takeSourceNumber is the inverse of sourceNumber for a version at rev. It reports whether the number is valid.
func (v *version) takeSourceNumber(n uint64, rev int64) bool {
	v.origin = importmark.ImportAdded + importmark.Origin(n&1)
	v.sourceRevision = v.createRevision + int64(n>>1)
	return n>>1 <= uint64(rev-v.createRevision)
}

// guarded returns the view from which to read a range, for which v has the right revision.
func guarded(v View, q query) View {
	if q.revisions.Guards(q.RangeRequest) {
		return guardedView{v, q}
	}
	return v
}

var errLostSource = fmt.Errorf("%w: %w", ErrCompacted, importmark.ErrImportLost)

// guardedView returns errLostSource at a key that has lost the source revision which a range's filter needs (R18).
type guardedView struct {
	View
	req query
}

func (v guardedView) Get(key []byte) (*mvccpb.KeyValue, error) {
	kv, err := v.View.Get(key)
	if kv != nil && v.req.undecided(kv) {
		return nil, errLostSource
	}
	return kv, err
}

// Head implements View.
func (v guardedView) Head(key []byte) (Head, error) { return HeadByGet(v, key) }

// Batch implements View.
func (v guardedView) Batch() BatchReader { return OneByOne{View: v} }

func (v guardedView) Scan(start, end []byte, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	undecided := false
	err := v.View.Scan(start, end, opt, func(kv *mvccpb.KeyValue) (bool, error) {
		if v.req.undecided(kv) {
			undecided = true
			return false, nil
		}
		return fn(kv)
	})
	if err == nil && undecided {
		return errLostSource
	}
	return err
}
