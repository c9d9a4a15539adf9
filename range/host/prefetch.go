package host

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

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
	// A task takes the jobs that it can read in prefetchTurn, with up to maxSharedReads keys.
	prefetchTurn   = 500 * time.Microsecond
	maxSharedReads = 16
)

// prefetchQueue holds writes whose keys are read before they go to their range's worker, which
// all ranges of a shard would otherwise wait for.
type prefetchQueue struct {
	// group is nil while nothing is prefetched. It becomes nil under mu.
	group atomic.Pointer[background.Group]
	done  atomic.Uint64
	// readTime is the mean duration of the latest reads.
	readTime atomic.Int64

	mu   sync.Mutex
	jobs []prefetchJob
	// tasks counts those that take jobs. They start on demand and then stay, because a new goroutine
	// would grow its stack inside the engine for each read.
	tasks int
	// idle has the signals of the tasks that wait for a job. The last is woken first.
	idle []*background.Signal
	// called is set from when a task is woken or started until it looks at the jobs.
	called bool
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
		q.called = false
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
	h.callPrefetcherLocked(g)
	return true
}

// callPrefetcherLocked wakes or starts a task for the jobs that wait, unless one is on its way.
func (h *Host) callPrefetcherLocked(g *background.Group) {
	q := &h.prefetch
	if q.called || len(q.jobs) == 0 {
		return
	}
	if last := len(q.idle) - 1; last >= 0 {
		q.called = true
		q.idle[last].Notify()
		q.idle = q.idle[:last]
	} else if q.tasks < cmp.Or(h.cfg.Prefetchers, prefetchers) {
		q.called = true
		q.tasks++
		g.Go(h.prefetchQueued)
	}
}

// prefetchQueued is a task that takes jobs. When it is called, it lets runnable requests add theirs first.
func (h *Host) prefetchQueued(t *background.Task) {
	var wake background.Signal
	var jobs []prefetchJob
	for ; t.Sleep(0); t.Wait(&wake, background.Forever) {
		for called := true; !t.Stopped(); called = false {
			jobs = h.takePrefetches(jobs[:0], &wake, called)
			if len(jobs) == 0 {
				break
			}
			h.prefetchAll(t, jobs)
			clear(jobs)
		}
	}
}

// takePrefetches appends the oldest jobs, as many as are read in about prefetchTurn. If there is none, the caller's
// task must wait for wake. called says that the task has just been woken or started.
func (h *Host) takePrefetches(jobs []prefetchJob, wake *background.Signal, called bool) []prefetchJob {
	q := &h.prefetch
	q.mu.Lock()
	defer q.mu.Unlock()
	q.called = q.called && !called
	g := q.group.Load()
	if g == nil {
		return jobs
	}
	if len(q.jobs) == 0 {
		q.idle = append(q.idle, wake)
		return jobs
	}
	n := jobsAtOnce(q.jobs, time.Duration(q.readTime.Load()))
	jobs = append(jobs, q.jobs[:n]...)
	clear(q.jobs[:n])
	q.jobs = q.jobs[n:]
	h.callPrefetcherLocked(g)
	return jobs
}

// jobsAtOnce returns how many of the first jobs one task takes, if a read takes so long. Reads from memory share an
// iterator, while those from the disk each get a task and so overlap.
func jobsAtOnce(jobs []prefetchJob, readTime time.Duration) int {
	room := min(int(prefetchTurn/max(readTime, 1)), maxSharedReads)
	for n, j := range jobs {
		room -= len(j.reads)
		if room < 0 {
			return max(n, 1)
		}
	}
	return len(jobs)
}

// prefetchAll does the reads of jobs, and passes their writes on.
func (h *Host) prefetchAll(t *background.Task, jobs []prefetchJob) {
	began, reads := t.Now(), 0
	slices.SortStableFunc(jobs, func(a, b prefetchJob) int { return cmp.Compare(a.rangeID, b.rangeID) })
	for _, j := range jobs {
		j.write.Req.Stages.Enter(stages.StageRead)
		reads += len(j.reads)
	}
	for rest := jobs; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].rangeID == rest[0].rangeID {
			n++
		}
		h.readAhead(rest[:n])
		rest = rest[n:]
	}
	h.prefetch.readTime.Store(int64(t.Now().Sub(began)) / int64(reads))
	for _, j := range jobs {
		j.write.Req.Stages.Enter(stages.StageQueue)
		h.Store.Post(j.rangeID, j.write)
	}
}

// readAhead does the reads of jobs of one range.
func (h *Host) readAhead(jobs []prefetchJob) {
	// A resolved revision holds only for the keys of its range.
	rangeID := jobs[0].rangeID
	desc := h.Readers.Descriptor(rangeID)
	resolved, ok := h.Readers.Resolved(rangeID)
	if !ok || desc == nil || desc != h.Readers.Descriptor(rangeID) {
		return
	}
	reads, span := jobs[0].reads, desc.Span()
	for _, j := range jobs[1:] {
		reads = append(reads, j.reads...)
	}
	h.cfg.MVCC.Prefetch(slices.DeleteFunc(reads, func(r mvcc.ColdRead) bool { return !span.Contains(r.Key) }), resolved)
	h.prefetch.done.Add(uint64(len(jobs)))
}
