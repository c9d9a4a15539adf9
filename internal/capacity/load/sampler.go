package load

import (
	"bytes"
	"sync"
	"sync/atomic"
)

const (
	// maxSamples bounds the samples of a range between two calls of Take.
	maxSamples = 256
	// maxKeyBytes truncates sampled keys.
	maxKeyBytes = 512
)

// Sample is a key that was read or written, with the work in small writes.
type Sample struct {
	Key  []byte
	Work float64
	// First and Last are the lowest and the highest key of a write that changed several, and otherwise nil.
	First, Last []byte
}

// Sampler draws uniform samples of the requests of some ranges, by reservoir sampling. It is safe
// for concurrent use, and takes no lock while no range is sampled.
type Sampler struct {
	count  atomic.Int32
	mu     sync.Mutex
	ranges map[uint64]*reservoir
}

type reservoir struct {
	samples      []Sample
	seen, random uint64
}

// Active reports whether any range is sampled.
func (s *Sampler) Active() bool { return s.count.Load() > 0 }

// Observe takes a request for one key. It does not keep key.
func (s *Sampler) Observe(rangeID uint64, key []byte, work float64) {
	s.Offer(rangeID, Sample{Key: key, Work: work})
}

// Offer takes one key of a request. It does not keep the sample's keys.
func (s *Sampler) Offer(rangeID uint64, sample Sample) {
	if !s.Active() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.ranges[rangeID]
	if r == nil {
		return
	}
	slot := r.seen
	r.seen++
	if slot < maxSamples {
		r.samples = append(r.samples, Sample{})
	} else {
		r.random = r.random*6364136223846793005 + 1442695040888963407
		slot = r.random >> 33 % r.seen
	}
	if slot < maxSamples {
		r.samples[slot] = Sample{Key: kept(sample.Key), Work: sample.Work, First: kept(sample.First), Last: kept(sample.Last)}
	}
}

func kept(key []byte) []byte { return bytes.Clone(key[:min(len(key), maxKeyBytes)]) }

// Take returns the samples of a range since the last call. The first call begins the sampling.
func (s *Sampler) Take(rangeID uint64) []Sample {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.ranges[rangeID]
	if r == nil {
		if s.ranges == nil {
			s.ranges = map[uint64]*reservoir{}
		}
		s.ranges[rangeID] = &reservoir{}
		s.count.Store(int32(len(s.ranges)))
		return nil
	}
	samples := r.samples
	r.samples, r.seen = nil, 0
	return samples
}

// Stop ends the sampling of a range.
func (s *Sampler) Stop(rangeID uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.ranges, rangeID)
	s.count.Store(int32(len(s.ranges)))
}
