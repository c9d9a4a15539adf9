package mvcc

import (
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

// Latest is the newest applied state, read anew at each call: what is committed
// to the engine before a call is seen by it, and of a single key perhaps also
// what is staged. A scan may omit keys whose deletion is staged.
// It pins nothing and is good for ever and for any goroutine.
// Over a leader's unapplied effects lay an Overlay.
type Latest struct {
	s   *Store
	rev int64
}

// Latest returns the view of the newest applied state.
func (s *Store) Latest() *Latest { return &Latest{s, latestRevision} }

// Revision returns math.MaxInt64, or the revision that the view was asked for
// with At.
func (l *Latest) Revision() int64 { return l.rev }

// Get implements View.
func (l *Latest) Get(key []byte) (kv *mvccpb.KeyValue, err error) {
	var few [recentRowBytes]byte
	if r, ok := l.s.reader.recentRow(few[:0], key, l.rev, withValue); ok {
		kv, err = r.keyValue(key)
		return kv, errors.Join(err, l.s.reader.checkKey(l.rev, key))
	}
	err = l.s.reader.seekKey(key, l.rev, withValue, func(r row) (err error) {
		kv, err = r.keyValue(key)
		return err
	})
	return kv, err
}

// Batch implements View.
func (l *Latest) Batch() BatchReader { return OneByOne{View: l} }

// Head reads the engine only if the recent versions have neither the key nor its absence.
func (l *Latest) Head(key []byte) (h Head, err error) {
	if r, ok := l.s.reader.recentRow(nil, key, l.rev, withoutValue); ok {
		return r.head(r.place()), l.s.reader.checkKey(l.rev, key)
	}
	if l.rev == latestRevision && l.s.recent.isAbsent(key) {
		return Head{}, nil
	}
	err = l.s.reader.seekKey(key, l.rev, withoutValue, func(r row) error {
		h = r.head(r.place())
		return nil
	})
	return h, err
}

// Scan implements View.
func (l *Latest) Scan(start, end []byte, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	switch {
	case emptyInterval(start, end):
		return nil
	case opt.Select.hasKeys():
		return scanKeys(l, start, end, opt, fn)
	case opt.Descending:
		return scanDescending(l.s, l, start, end, opt, fn)
	}
	at := counts.Reading{Revision: l.rev, Resets: l.s.counts.index.Resets(), Thresholds: &l.s.reader.gaps}
	return l.s.reader.withSpanAt(l.rev, start, end, func(c *cursor) error {
		s := skippingScan{c: c, store: l.s, at: at, opt: opt, fn: fn}
		return s.run(start, end)
	})
}

// Count implements View.
func (l *Latest) Count(start, end []byte) (int64, error) {
	return l.s.counts.count(l.s.counts.keys(), start, end, l.rev)
}

// At implements View.
func (l *Latest) At(rev int64) (View, error) {
	if rev > l.rev {
		panic(fmt.Sprintf("mvcc: state at %d from a view of %d", rev, l.rev))
	}
	if err := l.s.reader.checkAnyKey(rev); err != nil {
		return nil, err
	}
	return &Latest{l.s, rev}, nil
}
