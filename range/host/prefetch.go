package host

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/replica"
)

const (
	// prefetchers is the default of Config.Prefetchers.
	prefetchers = 16
	// maxPrefetches wait for them. Further writes go straight to the worker.
	maxPrefetches = 4096
)

// prefetchQueue holds writes whose keys are read before they go to their range's worker, which
// all ranges of a shard would otherwise wait for.
type prefetchQueue struct {
	// group is nil while nothing is prefetched. It becomes nil under mu.
	group atomic.Pointer[background.Group]
	done  atomic.Uint64

	mu   sync.Mutex
	jobs []prefetchJob
	// tasks counts those that take jobs. They start on demand and then stay, because a new goroutine
	// would grow its stack inside the engine for each read.
	tasks int
	// idle has the signals of the tasks that wait for a job. The last is woken first.
	idle []*background.Signal
}

type prefetchJob struct {
	rangeID uint64
	write   *replica.Write
	reads   []mvcc.ColdRead
}

// StartPrefetch does the cold reads of writes until the group stops. Without it the workers do them.
func (h *Host) StartPrefetch(g *background.Group) {
	q := &h.prefetch
	g.Go(func(t *background.Task) {
		q.group.Store(g)
		t.Sleep(background.Forever)
		// A stopped group starts no task, so the remaining writes go on from here.
		q.mu.Lock()
		left := q.jobs
		q.group.Store(nil)
		q.jobs, q.tasks, q.idle = nil, 0, nil
		q.mu.Unlock()
		for _, j := range left {
			h.Store.Post(j.rangeID, j.write)
		}
	})
}

// Prefetched returns the number of writes whose cold reads were done ahead.
func (h *Host) Prefetched() uint64 { return h.prefetch.done.Load() }

// enqueueIfCold takes a write whose keys are to be read first, and reports whether it has. It never blocks.
func (h *Host) enqueueIfCold(rangeID uint64, w *replica.Write) bool {
	q := &h.prefetch
	if q.group.Load() == nil {
		return false
	}
	reads := h.cfg.MVCC.ColdReads(w.Req)
	if len(reads) == 0 {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	g := q.group.Load()
	if g == nil || len(q.jobs) >= maxPrefetches {
		return false
	}
	q.jobs = append(q.jobs, prefetchJob{rangeID, w, reads})
	if last := len(q.idle) - 1; last >= 0 {
		q.idle[last].Notify()
		q.idle = q.idle[:last]
	} else if q.tasks < cmp.Or(h.cfg.Prefetchers, prefetchers) {
		q.tasks++
		g.Go(h.prefetchQueued)
	}
	return true
}

func (h *Host) prefetchQueued(t *background.Task) {
	var wake background.Signal
	for !t.Stopped() {
		j, ok := h.prefetch.next(&wake)
		if !ok {
			t.Wait(&wake, background.Forever)
			continue
		}
		j.write.Req.Stages.Enter(stages.StageRead)
		h.readAhead(j)
		j.write.Req.Stages.Enter(stages.StageQueue)
		h.Store.Post(j.rangeID, j.write)
	}
}

// next takes the oldest job. If there is none, the caller's task must wait for wake.
func (q *prefetchQueue) next(wake *background.Signal) (j prefetchJob, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.jobs) == 0 {
		if q.group.Load() != nil {
			q.idle = append(q.idle, wake)
		}
		return j, false
	}
	j, q.jobs[0] = q.jobs[0], prefetchJob{}
	q.jobs = q.jobs[1:]
	return j, true
}

func (h *Host) readAhead(j prefetchJob) {
	// A resolved revision holds only for the keys of its range.
	desc := h.Readers.Descriptor(j.rangeID)
	resolved, ok := h.Readers.Resolved(j.rangeID)
	if !ok || desc == nil || desc != h.Readers.Descriptor(j.rangeID) {
		return
	}
	span := desc.Span()
	h.cfg.MVCC.Prefetch(slices.DeleteFunc(j.reads, func(r mvcc.ColdRead) bool { return !span.Contains(r.Key) }), resolved)
	h.prefetch.done.Add(1)
}
