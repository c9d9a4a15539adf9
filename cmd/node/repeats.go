package node

import (
	"maps"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/internal/expbackoff"
)

const (
	// freeRepeats snapshots go to a replica at once: it may lack a split for a moment.
	freeRepeats = 3
	// firstRepeatPause doubles with each snapshot, up to maxRepeatPause.
	firstRepeatPause = 200 * time.Millisecond
	maxRepeatPause   = 10 * time.Second
	// repeatsForgotten is how long after the last snapshot the next one is the first again.
	repeatsForgotten = time.Minute
	// manyRepeats are worth a line in the log.
	manyRepeats = 8
)

// repeats knows which replicas are sent snapshot after snapshot, whatever becomes of them: one
// that refuses each, or that has use for none, is asked by Raft again with every heartbeat. Safe
// for concurrent use.
type repeats struct {
	mu   sync.Mutex
	sent map[replicaOf]repeated
	// looked is when those that are forgotten went last.
	looked time.Time
}

type replicaOf struct{ group, replica uint64 }

type repeated struct {
	times int
	last  time.Time
}

// pause returns how long the next snapshot for a replica has to wait.
func (r *repeats) pause(to replicaOf, now time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.sent[to]
	if s.times < freeRepeats || now.Sub(s.last) >= repeatsForgotten {
		return 0
	}
	return expbackoff.Doubled(s.times-freeRepeats, firstRepeatPause, maxRepeatPause)
}

// ended notes that one has ended, and reports whether there are many by now: once.
func (r *repeats) ended(to replicaOf, now time.Time) (many bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.looked) >= repeatsForgotten { // not each time: a node that comes back takes thousands
		r.looked = now
		maps.DeleteFunc(r.sent, func(_ replicaOf, s repeated) bool { return now.Sub(s.last) >= repeatsForgotten })
	}
	if r.sent == nil {
		r.sent = make(map[replicaOf]repeated)
	}
	s := r.sent[to]
	if now.Sub(s.last) >= repeatsForgotten {
		s.times = 0
	}
	s = repeated{s.times + 1, now}
	r.sent[to] = s
	return s.times == manyRepeats
}
