package router

import (
	"sync"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// sharedQueries lets the reads of one range share a query while Config.QueryWindow is positive. The query
// is made after all of them have arrived, so its answer is valid for each (R1). It is safe for concurrent use.
type sharedQueries struct {
	cfg *Config

	mu sync.Mutex
	// open has the queries that are not made yet, and order their keys in the order of their first readers.
	open  map[queryKey]*sharedQuery
	order []queryKey
}

type queryKey struct{ permit, rangeID, epoch uint64 }

type queryDone func(*placementpb.QueryAnswer, error)

// sharedQuery is guarded by sharedQueries.mu.
type sharedQuery struct {
	// readers has nil for each one that has left, and waiting counts the others.
	readers []queryDone
	waiting int
	// withdraw does nothing until the query is made.
	withdraw func()
}

// query is Sequencer.Query, except that done need not be called after withdraw. The answer is shared, and must not be changed.
func (s *sharedQueries) query(permit uint64, ranges []*placementpb.RangeEpoch, done queryDone) (withdraw func()) {
	if len(ranges) == 1 {
		if window := s.cfg.QueryWindow(); window > 0 {
			return s.join(queryKey{permit, ranges[0].RangeId, ranges[0].Epoch}, window, done)
		}
	}
	return s.cfg.Sequencer.Query(permit, ranges, done)
}

// join adds a reader to an open query. The first one sets the window for all ranges, so that their queries share a message.
func (s *sharedQueries) join(key queryKey, window time.Duration, done queryDone) (withdraw func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.open[key]
	if q == nil {
		q = &sharedQuery{withdraw: func() {}}
		s.open[key] = q
		s.order = append(s.order, key)
		if len(s.order) == 1 {
			s.cfg.After(window, s.sendAll)
		}
	}
	place := len(q.readers)
	q.readers = append(q.readers, done)
	q.waiting++
	return func() { s.leave(q, place) }
}

// sendAll ends the window.
func (s *sharedQueries) sendAll() {
	s.mu.Lock()
	keys := s.order
	s.order = nil
	s.mu.Unlock()
	for _, key := range keys {
		s.send(key)
	}
}

// send closes a query to further readers, and makes it.
func (s *sharedQueries) send(key queryKey) {
	s.mu.Lock()
	q := s.open[key]
	delete(s.open, key)
	wanted := q.waiting > 0
	s.mu.Unlock()
	if !wanted {
		return
	}
	ranges := []*placementpb.RangeEpoch{{RangeId: key.rangeID, Epoch: key.epoch}}
	withdraw := s.cfg.Sequencer.Query(key.permit, ranges, func(a *placementpb.QueryAnswer, err error) {
		for _, done := range s.takeReaders(q) {
			if done != nil {
				done(a, err)
			}
		}
	})
	s.mu.Lock()
	q.withdraw, wanted = withdraw, q.waiting > 0
	s.mu.Unlock()
	if !wanted {
		withdraw()
	}
}

func (s *sharedQueries) takeReaders(q *sharedQuery) []queryDone {
	s.mu.Lock()
	defer s.mu.Unlock()
	readers := q.readers
	q.readers = nil
	return readers
}

// leave removes a reader. The last one withdraws the query.
func (s *sharedQueries) leave(q *sharedQuery, place int) {
	s.mu.Lock()
	present := place < len(q.readers) && q.readers[place] != nil
	if present {
		q.readers[place] = nil
		q.waiting--
	}
	last, withdraw := present && q.waiting == 0, q.withdraw
	s.mu.Unlock()
	if last {
		withdraw()
	}
}
