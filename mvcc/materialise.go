package mvcc

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// Materialised says what a step of writing out large deletions did.
type Materialised struct {
	// Revision is that of the deletion that is written out wholly with this step, 0 if
	// none is.
	Revision int64
	// Done: there is nothing to do now.
	Done bool
}

// SpanError says that one deletion cannot be written out, because a part of its span
// cannot be read. The other deletions can.
type SpanError struct {
	// Revision and Sub name the deletion.
	Revision int64
	Sub      uint32
	// [Start, End) is what is left of its span, End nil for the end of the keyspace.
	Start, End []byte
	Err        error
}

func (e *SpanError) Error() string {
	return fmt.Sprintf("mvcc: write out the deletion of [%q, %q) at %d: %v", e.Start, e.End, e.Revision, e.Err)
}

// Unwrap returns what was met.
func (e *SpanError) Unwrap() error { return e.Err }

func (p *pendingDeletion) failed(err error) error {
	return &SpanError{Revision: p.rev, Sub: p.sub, Start: p.start, End: p.end, Err: err}
}

// MaterialiseStep writes out the deletion of at most so many keys. The oldest revision
// comes first, of those that are committed and not blocked. Whoever runs the store calls
// it after each commit while Pending is not 0, from any goroutine. A step that is lost in
// a crash is done again. A *SpanError says that one deletion cannot be written out: the
// next step meets the same, unless that one is blocked (Block).
func (s *Store) MaterialiseStep(maxKeys int) (did Materialised, err error) {
	s.pending.step.Lock()
	defer s.pending.step.Unlock()
	p, err := s.nextPending()
	if p == nil || err != nil {
		return Materialised{Done: err == nil}, err
	}
	b := s.db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	m := materialising{s: s, b: b, p: *p}
	if err := m.stage(maxKeys); err != nil {
		return Materialised{}, p.failed(err)
	}
	if invariants.Enabled {
		defer m.verifyWrittenOut(p)
	}
	return m.commit()
}

// nextPending returns the deletion that is to be written out next, nil if there is none:
// the oldest that is not blocked, is committed, and has no keys of one that is older.
func (s *Store) nextPending() (*pendingDeletion, error) {
	var uncommitted []*pendingDeletion
	for p := range s.pending.all().each() {
		if p.blocked || p.overlaps(uncommitted) {
			continue
		}
		switch row, err := s.metaRow(p.key()); {
		case err != nil:
			return nil, p.failed(err)
		case row != nil:
			return p, nil
		}
		uncommitted = append(uncommitted, p)
	}
	return nil, nil
}

// overlaps says whether one of the others has keys of p.
func (p *pendingDeletion) overlaps(others []*pendingDeletion) bool {
	return slices.ContainsFunc(others, func(q *pendingDeletion) bool { return p.touches(q.start, q.end) })
}

// Block has MaterialiseStep leave out the deletion that an error names, and the later
// ones of keys in its span, which need its rows, until the store is opened again: they
// stay pending, and others go on. BlockedSpans lists them.
func (s *Store) Block(e *SpanError) {
	s.pending.step.Lock()
	defer s.pending.step.Unlock()
	s.pending.mu.Lock()
	defer s.pending.mu.Unlock()
	var all []pendingDeletion
	var blocked []*pendingDeletion
	for p := range s.pending.all().each() {
		d := *p
		d.blocked = d.blocked || d.rev == e.Revision && d.sub == e.Sub || d.overlaps(blocked)
		if d.blocked {
			blocked = append(blocked, p)
		}
		all = append(all, d)
	}
	list := newPendingList(all)
	s.pending.list.Store(&list)
}

// commit makes the step seen.
func (m *materialising) commit() (did Materialised, err error) {
	s := m.s
	if err := s.pending.leases.commit(m.b, m.leases, &s.leases); err != nil {
		return Materialised{}, err
	}
	// The recent versions are changed before the list: until the list shrinks, readers do
	// not depend on them.
	for _, k := range m.keys {
		s.recent.supersede(k.key, m.p.rev, k.sub)
	}
	s.pending.set(m.p, !m.done)
	if m.done {
		did.Revision = m.p.rev
	}
	// Keys of what is blocked lose no row of the lease index any more.
	did.Done = s.pending.leases.clearIf(func() bool { return s.PendingSpans() == 0 })
	return did, nil
}

// materialising is one step.
type materialising struct {
	s    *Store
	b    *pebble.Batch
	p    pendingDeletion
	keys []namedVersion // the tombstones
	// leases are the rows of the lease index that are to go.
	leases [][]byte
	done   bool // nothing of the span is left
}

// stage stages the rows of the next keys but for the lease index, and moves the deletion behind them. It deletes
// the keys that it finds, and reports at the end if another number was counted.
func (m *materialising) stage(maxKeys int) error {
	p := &m.p
	err := m.s.reader.withSpan(p.start, p.end, func(c *cursor) error {
		// Older deletions of these keys are written out already, and the other pending ones
		// have other keys.
		c.pending = nil
		opt := ScanOptions{LiveIsFree: true, Budget: &Budget{Rows: int64(deadSteps * maxKeys), Bytes: math.MaxInt64}}
		err := c.scan(p.rev-1, opt, withoutValue, func(r row) (more bool, _ error) {
			if len(m.keys) == maxKeys {
				return false, ErrTooWide
			}
			return true, m.end(r)
		})
		if m.done = err == nil; !errors.Is(err, ErrTooWide) {
			return err
		}
		key, err := c.userKey()
		p.begin(key)
		return err
	})
	if err != nil {
		return err
	}
	if !m.done {
		return m.b.Set(p.key(), p.value(), nil)
	}
	if detail := p.miscount(); detail != "" {
		m.s.onMismatch(Mismatch{Kind: MismatchDeletion, Start: p.start, End: p.end, Detail: detail, Inherited: p.inherited})
	}
	return m.b.Delete(p.key(), nil)
}

// deadSteps is how many dead keys a step passes for each key that it may write.
const deadSteps = 4

// end stages the end of a key whose newest version before is r.
func (m *materialising) end(r row) error {
	p := &m.p
	key, err := appendUserKey(nil, r.prefix)
	if err != nil {
		return err
	}
	putAgain := false
	if p.left == 0 {
		if putAgain, err = m.hasVersion(key); err != nil {
			return err
		}
	}
	e := Effect{Key: key, Sub: p.takeSub(putAgain), OldLease: r.lease, Tombstone: true, Prior: r.place()}
	_, err = stageVersion(m.b, p.rev, &e)
	if err = cmp.Or(err, m.s.reader.heads.stage(m.b, p.rev, &e, len(tombstoneRow)), stageEvent(m.b, p.rev, &e)); err != nil {
		return err
	}
	m.keys = append(m.keys, namedVersion{key: key, rev: p.rev, sub: e.Sub})
	return m.leave(&e)
}

// hasVersion reports whether a key has a version at the deletion's revision.
func (m *materialising) hasVersion(key []byte) (has bool, err error) {
	err = m.s.reader.withCursor(nil, nil, true, func(c *cursor) error {
		c.pending = nil
		r, err := c.seekVersion(key, m.p.rev, livenessOnly)
		has = r.modRevision == m.p.rev
		return err
	})
	return has, err
}

// leave removes the key from the index of its lease, unless it was attached to it
// again since, or may have been: rows of that index are hints.
func (m *materialising) leave(e *Effect) error {
	if e.OldLease == 0 {
		return nil
	}
	v, known := m.s.recent.read(nil, e.Key, latestRevision, withoutValue)
	switch {
	case v.modRevision <= m.p.rev: // not there, or what dies
		h, err := m.s.Latest().Head(e.Key)
		if err != nil {
			return err
		}
		v.lease = h.lease
	case !known:
		return nil // staged, and too large to be kept
	}
	if v.lease == e.OldLease {
		return nil
	}
	m.leases = append(m.leases, appendLeaseKey(nil, e.OldLease, e.Key))
	return nil
}
