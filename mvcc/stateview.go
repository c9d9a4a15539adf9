package mvcc

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
	"github.com/hawser-kv/hawser/mvcc/counts"
)

// StateView is the state at a revision. From the first read on that needs it, it
// pins a state of the engine until Close: many reads share an iterator. For one
// goroutine. A view that lives long keeps the engine from freeing memory and
// files; make a new one for each page of a list.
type StateView struct {
	s    *Store
	base *StateView // whose iterators this one uses; itself unless made by At
	rev  int64

	// The rest is used of base only.
	gets    *cursor // without bounds, for point reads; pins the engine's state; nil until it is needed
	spare   *cursor // for scans; nil while one is running or none was made yet
	cleared uint64  // see recent.offer
	// replacements are those of before it: versions that are replaced are gone for who
	// looks at the engine afterwards.
	replacements int64
	resets       int64 // of the counts, from before the engine was pinned
	latched      bool
	// thresholds are from after the engine was pinned or, until then, from when the view was made.
	thresholds *Thresholds
}

// View returns a view of the state at rev, which may be math.MaxInt64: the newest state of now.
// The caller knows that everything at or below rev is applied. It returns ErrCompacted if no key can
// be read at rev. A read of the view returns ErrCompacted if rev is below the GC threshold of its keys,
// and ErrReplaced if a Replacement has begun since.
func (s *Store) View(rev int64) (*StateView, error) {
	n := &StateView{s: s, rev: rev, cleared: s.recent.cleared.Load(), replacements: s.replacements.Load()}
	n.base, n.thresholds = n, s.reader.gaps.current.Load()
	if rev == latestRevision {
		// The state of now is this one, and not that of the first read.
		if err := n.pin(); err != nil {
			return nil, err
		}
	}
	return n, s.reader.checkAnyKey(rev)
}

// pin opens the iterator of the base, if none is open.
func (n *StateView) pin() error {
	if n.gets != nil {
		return nil
	}
	n.resets = n.s.counts.index.Resets()
	c, err := n.s.reader.openCursor(nil, nil, true)
	if err != nil {
		return err
	}
	if err := n.steady(); err != nil {
		return errors.Join(err, n.s.reader.release(c))
	}
	n.gets, n.thresholds = c, n.s.reader.gaps.current.Load()
	return nil
}

// steady returns ErrReplaced if what the engine has now may not be what it had when the
// view was made. It is called after the look at the engine.
func (n *StateView) steady() error {
	if n.s.replacements.Load() != n.base.replacements {
		return ErrReplaced
	}
	return nil
}

// Close lets go of the engine's state. Views made with At end, too; closing one
// of those does nothing.
func (n *StateView) Close() error {
	if n.base != n || n.gets == nil {
		return nil
	}
	err := n.s.reader.release(n.gets)
	if n.spare != nil {
		err = errors.Join(err, n.s.reader.release(n.spare))
	}
	n.gets, n.spare = nil, nil
	return err
}

// Revision implements View.
func (n *StateView) Revision() int64 { return n.rev }

// Get implements View.
func (n *StateView) Get(key []byte) (kv *mvccpb.KeyValue, err error) {
	if invariants.Enabled {
		defer n.plain().verifyGet(key, &kv, &err)
	}
	var few [recentRowBytes]byte
	r, err := n.read(few[:0], key, withValue)
	if err != nil {
		return nil, err
	}
	return r.keyValue(key)
}

// Batch implements View.
func (n *StateView) Batch() BatchReader { return OneByOne{View: n} }

func (n *StateView) Head(key []byte) (h Head, err error) {
	if invariants.Enabled {
		defer n.plain().verifyHead(key, &h, &err)
	}
	r, err := n.read(nil, key, withoutValue)
	return r.head(r.place()), err
}

// usesRecent: the newest state of the time when the view was made is not
// that of now.
func (n *StateView) usesRecent() bool { return n.base.rev != latestRevision }

// read returns the version of a key, from the recent versions if they may answer. The newest version of a
// latched key is the pinned one. Such a view still offers nothing, since it may have lost its latch.
func (n *StateView) read(buffer, key []byte, need detail) (row, error) {
	if invariants.Enabled && n.latched && !n.usesRecent() {
		n.verifyLatched(key)
	}
	if (n.usesRecent() || n.latched) && !n.hides(key) {
		if r, ok := n.s.reader.recentRow(buffer, key, n.rev, need); ok {
			return r, nil
		}
	}
	return n.seek(key, need)
}

// verifyLatched checks that a live recent version is the pinned one, or a later one after a lost latch.
func (n *StateView) verifyLatched(key []byte) {
	recent, ok := n.s.reader.recentRow(nil, key, n.rev, withoutValue)
	pinned, err := n.seek(key, withoutValue)
	if err != nil || !ok || recent.tombstone || recent.modRevision > pinned.modRevision || n.steady() != nil {
		return
	}
	if got, want := recent.head(recent.place()), pinned.head(pinned.place()); got != want {
		invariants.Failf("get of the latched key %q returns %+v; the versions have %+v", key, got, want)
	}
}

// hides reports whether the revision is below a key's GC threshold.
func (n *StateView) hides(key []byte) bool { return n.base.thresholds.HidesKey(n.rev, key) }

// seek reads the newest version of key at or below the revision from the engine.
// If it is the newest of all, the recent versions learn it.
func (n *StateView) seek(key []byte, need detail) (row, error) {
	b := n.base
	if err := b.pin(); err != nil {
		return tombstoneAt(0), err
	}
	if n.hides(key) {
		return tombstoneAt(0), ErrCompacted
	}
	if !n.usesRecent() {
		return b.gets.seekVersion(key, n.rev, need)
	}
	r, err := b.gets.seekVersion(key, latestRevision, need)
	if r.modRevision > n.rev {
		return b.gets.seekVersion(key, n.rev, need)
	}
	if r.modRevision != 0 && b.gets.row != nil { // or it is a tombstone that is pending
		n.s.recent.offerRead(b.gets.entry(key, r), n.rev, b.cleared)
	}
	return r, err
}

// Scan implements View.
func (n *StateView) Scan(start, end []byte, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) (err error) {
	switch {
	case opt.Select.hasKeys():
		return scanKeys(n, start, end, opt, fn)
	case opt.Descending:
		return scanDescending(n.s, n, start, end, opt, fn)
	}
	if invariants.Enabled {
		defer n.plain().verifyScan(start, end, opt, &fn)(&err)
	}
	return n.within(start, end, func(c *cursor) error {
		settled := n.base.rev != latestRevision
		if !settled && !n.base.latched { // the counts may be ahead of what is pinned
			return c.scanKeyValues(n.rev, opt, fn)
		}
		at := counts.Reading{Revision: n.rev, Resets: n.base.resets, Thresholds: &n.s.reader.gaps}
		s := skippingScan{c: c, store: n.s, at: at, settled: settled, opt: opt, fn: fn}
		return s.run(start, end)
	})
}

// Latched tells a view of the newest state that the keys which will be read from it have no
// uncommitted changes and get none while it is open. Its scans can then skip dead keys, and its gets
// use the recent versions.
func (n *StateView) Latched() { n.base.latched = true }

// within calls fn with a cursor over [start, end) of what is pinned.
func (n *StateView) within(start, end []byte, fn func(c *cursor) error) error {
	if emptyInterval(start, end) {
		return nil
	}
	b := n.base
	if err := b.pin(); err != nil {
		return err
	}
	if b.thresholds.Hides(n.rev, start, end) {
		return ErrCompacted
	}
	lower, upper := VersionSpan(start, end)
	c := b.spare
	b.spare = nil
	if c == nil {
		it, err := b.gets.it.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{LowerBound: lower, UpperBound: upper}})
		if err != nil {
			return fmt.Errorf("mvcc: clone iterator: %w", err)
		}
		c = n.s.reader.newCursor()
		c.it, c.pending = it, b.gets.pending
	} else {
		c.it.SetBounds(lower, upper)
	}
	err := fn(c)
	if b.spare == nil && b.gets != nil {
		b.spare = c
		return err
	}
	return errors.Join(err, n.s.reader.release(c)) // fn made another one
}

// Count implements View. At math.MaxInt64 it counts the newest state, which may
// be newer than the view.
func (n *StateView) Count(start, end []byte) (count int64, err error) {
	if invariants.Enabled {
		defer n.plain().verifyCount(start, end, &count, &err)
	}
	keys := counts.Scanner(n.s.counts.keys())
	if n.rev != latestRevision {
		keys = viewKeys{n.s.counts.keys(), n}
	}
	count, err = n.s.counts.count(keys, start, end, n.rev)
	return count, cmp.Or(n.steady(), err)
}

// viewKeys lets the count index look at the keys that a view has pinned, at the
// view's revision: all that counts is in it.
type viewKeys struct {
	keyScanner
	view *StateView
}

// CountAt implements counts.Scanner.
func (k viewKeys) CountAt(start, end []byte, rev, every int64, mark func(key []byte)) (n int64, err error) {
	err = k.view.within(start, end, func(c *cursor) error { return c.count(&n, rev, every, mark) })
	return n, err
}

// At implements View.
func (n *StateView) At(rev int64) (View, error) {
	if rev > n.rev {
		panic(fmt.Sprintf("mvcc: state at %d from a view of %d", rev, n.rev))
	}
	// What is pinned stays readable; what was forgotten before may be gone.
	if err := n.base.pin(); err != nil {
		return nil, err
	}
	if err := n.s.reader.checkAnyKey(rev); err != nil {
		return nil, err
	}
	return &StateView{s: n.s, base: n.base, rev: rev}, nil
}
