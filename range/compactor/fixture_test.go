package compactor

import (
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
)

// tested is a compactor that runs on a goroutine of its own.
type tested struct {
	*Compactor
	group *background.Group
}

// newTested completes a configuration with neighbours that never ask for anything.
func newTested(cfg Config) *tested {
	for _, f := range []*func() bool{&cfg.Hold, &cfg.SkipDelay, &cfg.Hurry, &cfg.SpareCPU} {
		if *f == nil {
			*f = func() bool { return false }
		}
	}
	if cfg.Floors == nil {
		cfg.Floors = func() mvcc.Thresholds { return mvcc.Thresholds{} }
	}
	if cfg.Yield == nil {
		cfg.Yield = func(time.Duration) time.Duration { return 0 }
	}
	cfg.Stepped, cfg.Finished, cfg.Logger = func(time.Duration) {}, func(time.Duration) {}, zap.NewNop()
	return &tested{New(cfg), background.NewGroup(background.System{})}
}

// newUniform is newTested for a store that is complete up to one revision.
func newUniform(s simpleStore, complete func() int64, cfg Config) *tested {
	cfg.Store = &uniformStore{simpleStore: s}
	cfg.CompleteByKey = func() mvcc.Thresholds { return mvcc.UniformThresholds(max(complete(), s.Forgotten())) }
	return newTested(cfg)
}

func (c *tested) Start(failed func(error)) { c.group.GoChecked(c.Run, failed) }

func (c *tested) Stop() {
	c.group.Stop()
	c.group.Wait()
	c.Compactor.Stop()
}

// simpleStore has one threshold for all keys.
type simpleStore interface {
	Forgotten() int64
	SetForgotten(revision int64) error
	CompactStep(maxEvents int) (done bool, err error)
	Backlog() int64
}

// unprepared is a Store that needs no preparation.
type unprepared struct{}

func (unprepared) Requested(int64)    {}
func (unprepared) Prepare(int64) bool { return false }

// uniformStore makes a Store of a simpleStore.
type uniformStore struct {
	simpleStore
	unprepared

	mu              sync.Mutex
	target, removed int64
}

func (s *uniformStore) Thresholds() mvcc.Thresholds { return mvcc.UniformThresholds(s.Forgotten()) }

func (s *uniformStore) Removed() mvcc.Thresholds {
	s.mu.Lock()
	defer s.mu.Unlock()
	return mvcc.UniformThresholds(s.removed)
}

func (s *uniformStore) again() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.target, s.removed = 0, 0
}

func (s *uniformStore) BeginPass(to mvcc.Thresholds) error {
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

func (s *uniformStore) StepPass(maxEvents int) (mvcc.GCPass, error) {
	done, err := s.CompactStep(maxEvents)
	s.mu.Lock()
	defer s.mu.Unlock()
	if done && err == nil {
		s.removed = s.target
	}
	return mvcc.GCPass{Ended: done}, err
}
