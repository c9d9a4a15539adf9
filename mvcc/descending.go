package mvcc

import (
	"bytes"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

const (
	// A window has up to maxWindowKeys keys, live or dead, and about windowBytes as they are stored.
	maxWindowKeys = 1024
	windowBytes   = 256 << 10
	// maxWindowMemory bounds the rows of a window that turns out to be larger.
	maxWindowMemory = 4 << 20
	// maxBackSteps is how many versions of a key are stepped over before a seek.
	maxBackSteps = 4
)

// descendingScan is a scan from the last key down. It reads one window of keys after the other with
// the view's ascending scan, and visits each in reverse. So only that scan decides what is live. Where
// a window starts affects nothing but the cost.
type descendingScan struct {
	store *Store
	view  View
	// opt are the options of the ascending scans.
	opt ScanOptions
	fn  func(*mvccpb.KeyValue) (bool, error)
	// [start, end) is left to visit.
	start, end []byte
}

// scanDescending answers a descending scan of one of the store's views.
func scanDescending(store *Store, v View, start, end []byte, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	s := descendingScan{store: store, view: v, opt: opt, fn: fn, start: start, end: end}
	s.opt.Descending = false
	keys := min(max(opt.Limit, 1), maxWindowKeys)
	var dead int64 // beyond the live keys, as in waste
	for s.end == nil || bytes.Compare(s.start, s.end) < 0 {
		var from []byte
		cleanFrom, clean := store.counts.index.CleanFrom(s.start, s.end)
		sparse := !clean || dead >= store.counts.index.RunKeys()/2
		if sparse {
			from = store.counts.index.LastRunStart(s.start, s.end, v.Revision())
		} else {
			var passed int64
			var err error
			if from, passed, err = s.stepBack(cleanFrom, keys); err != nil {
				return err
			}
			dead += passed
			keys = min(2*keys, maxWindowKeys)
		}
		// A run may have far more values than the caller takes.
		lazyValues := sparse && !opt.KeysOnly
		rows, err := s.readWindow(from, lazyValues)
		if err != nil {
			return err
		}
		if more, err := s.visit(rows, lazyValues); err != nil || !more || len(s.end) == 0 {
			return err
		}
		dead = max(dead-2*int64(len(rows)), 0)
	}
	return nil
}

// stepBack returns the start of a window of at most so many keys from start on, and how many it has.
// It reads no value.
func (s *descendingScan) stepBack(start []byte, keys int64) (from []byte, passed int64, err error) {
	from = start
	err = s.store.reader.withSpan(start, s.end, func(c *cursor) (err error) {
		size := 0
		for ok := c.it.Last(); ok; ok = c.previousKey() {
			passed++
			size += len(c.it.Key())
			if value := c.it.LazyValue(); !s.opt.KeysOnly {
				size += value.Len()
			}
			if passed == keys || size >= windowBytes {
				from, err = c.userKey()
				return err
			}
		}
		return c.scanError()
	})
	return from, passed, err
}

// previousKey moves to the last row before those of the current user key.
func (c *cursor) previousKey() bool {
	k := c.it.Key()
	c.prefix = append(c.prefix[:0], k[:splitKey(k)]...)
	for range maxBackSteps {
		if ok := c.it.Prev(); !ok || !bytes.HasPrefix(c.it.Key(), c.prefix) {
			return ok
		}
	}
	return c.it.SeekLT(c.prefix)
}

// readWindow returns the rows from a key on, or the last ones if they are too large, and moves s.end
// before them.
func (s *descendingScan) readWindow(from []byte, lazyValues bool) (rows []*mvccpb.KeyValue, err error) {
	opt := s.opt
	opt.KeysOnly = opt.KeysOnly || lazyValues
	size := 0
	err = s.view.Scan(from, s.end, opt, func(kv *mvccpb.KeyValue) (bool, error) {
		rows = append(rows, kv)
		size += rowMemory(kv)
		for size > maxWindowMemory && len(rows) > 1 {
			size -= rowMemory(rows[0])
			rows[0] = nil
			rows = rows[1:]
			from = rows[0].Key
		}
		return true, nil
	})
	s.end = from
	return rows, err
}

// visit passes the rows of a window to the caller, the last one first.
func (s *descendingScan) visit(rows []*mvccpb.KeyValue, lazyValues bool) (more bool, err error) {
	for _, kv := range slices.Backward(rows) {
		if lazyValues && (!s.opt.Select.hasFilters() || passes(kv, s.opt.Select.query())) {
			if kv, err = s.view.Get(kv.Key); err != nil {
				return false, err
			}
			if kv == nil { // its deletion is staged: see Latest
				continue
			}
			if err := s.opt.Budget.single(kv); err != nil {
				return false, err
			}
		}
		if more, err := s.fn(kv); err != nil || !more {
			return false, err
		}
	}
	return true, nil
}
