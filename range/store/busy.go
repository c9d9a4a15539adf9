package store

import "time"

// Busy returns how long each worker of the ranges has spent in rounds. The times are 0
// for a store that is driven from outside.
func (s *Store) Busy() []time.Duration {
	busy := make([]time.Duration, s.cfg.Shards)
	for i := range busy {
		busy[i] = time.Duration(s.shards[i].counters.busy.Load())
	}
	return busy
}

// WorkerOf returns the index of a range's worker in Busy.
func (s *Store) WorkerOf(rangeID uint64) int { return s.shardOf(rangeID).index }
