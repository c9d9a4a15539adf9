package history

import (
	"bytes"
	"errors"

	"github.com/hawser-kv/hawser/mvcc"
)

// Events visits the events of [start, end) with after < revision <= upTo, as a watcher gets them, until fn
// returns false. A nil end is the end of the keyspace.
func Events(s *mvcc.Store, start, end []byte, after, upTo int64, prevKV bool, fn func(mvcc.Event) (more bool, err error)) error {
	if end != nil && bytes.Compare(start, end) >= 0 {
		return nil
	}
	more := true
	return s.PickEventsOf([]mvcc.Access{{Start: start, End: end}}, after, upTo, mvcc.NoPrevious, func(row mvcc.EventRow) (want, _ bool) {
		return bytes.Compare(row.Key, start) >= 0 && (end == nil || bytes.Compare(row.Key, end) < 0), more
	}, func(e mvcc.Event) (err error) {
		if prevKV && (e.Delete || !e.Origin.Creates(e.Kv.Version)) {
			switch previous, err := s.PrevKV(e.Kv.Key, e.Revision); {
			case err == nil:
				e.PrevKv = previous
			case !errors.Is(err, mvcc.ErrCompacted):
				return err
			}
		}
		more, err = fn(e)
		return err
	})
}
