package compactor

import (
	"sync"

	"github.com/hawser-kv/hawser/internal/storage/gc"
)

// uniformStore makes a gc.Store of a Store that has one threshold for all keys.
type uniformStore struct {
	Store

	mu              sync.Mutex
	target, removed int64
}

func (s *uniformStore) Thresholds() gc.Thresholds { return gc.Uniform(s.Forgotten()) }

func (s *uniformStore) Removed() gc.Thresholds {
	s.mu.Lock()
	defer s.mu.Unlock()
	return gc.Uniform(s.removed)
}

func (s *uniformStore) again() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.target, s.removed = 0, 0
}

func (s *uniformStore) BeginPass(to gc.Thresholds) error {
	revision := to.Lowest(nil, nil)
	if revision > s.Forgotten() {
		if err := s.SetForgotten(revision); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.target = revision
	return nil
}

func (s *uniformStore) StepPass(maxEvents int) (gc.Pass, error) {
	done, err := s.CompactStep(maxEvents)
	s.mu.Lock()
	defer s.mu.Unlock()
	if done && err == nil {
		s.removed = s.target
	}
	return gc.Pass{Ended: done}, err
}
