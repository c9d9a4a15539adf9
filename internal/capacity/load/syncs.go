package load

import (
	"sync"
	"time"
)

const (
	// A sync is queued once it has taken twice the disk's own latency, plus syncSlack.
	syncSlack = 10 * time.Millisecond
	// Syncs of less than lightBytes on average show the disk's own latency, and wait for no bandwidth.
	lightBytes = 8 << 10
)

// SyncQueue measures how long the syncs of a disk wait behind other writes. A disk that only has a
// high latency has no queue. It is safe for concurrent use.
type SyncQueue struct {
	mu sync.Mutex
	// latency is the disk's own, or 0 before the first sync. fastest and syncs are since the last Take.
	latency, fastest time.Duration
	syncs            uint64
	// queued is the time since the last Take in which some sync was queued. It covers all up to counted.
	queued, counted time.Duration
}

// Synced takes a sync that has just ended.
func (q *SyncQueue) Synced(now, took time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.latency == 0 || took < q.latency {
		q.latency = took
	}
	if q.syncs == 0 || took < q.fastest {
		q.fastest = took
	}
	q.syncs++
	if waited := min(took-2*q.latency-syncSlack, now-q.counted); waited > 0 {
		q.queued += waited
		q.counted = now
	}
}

// Take returns the time with a queue since its last call, in which the syncs wrote so many bytes.
func (q *SyncQueue) Take(bytes uint64) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if bytes < q.syncs*lightBytes {
		q.latency, q.queued = q.fastest, 0
	}
	queued := q.queued
	q.queued, q.syncs = 0, 0
	return queued
}
