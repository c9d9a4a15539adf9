package host

import (
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/range/replica"
)

const (
	// prefetchers is the number of cold reads in flight. They mostly wait for the disk.
	prefetchers = 16
	// maxPrefetches wait for them. Further writes go straight to the worker.
	maxPrefetches = 4096
)

// prefetchQueue holds writes whose keys are read before they go to their range's worker, which
// all ranges of a shard would otherwise wait for.
type prefetchQueue struct {
	mu sync.RWMutex
	// jobs is nil while Prefetch does not run.
	jobs chan prefetchJob
}

type prefetchJob struct {
	rangeID uint64
	write   *replica.Write
	reads   []mvcc.ColdRead
}

// Prefetch does the cold reads of writes until stop is closed. Without it the workers do them.
func (h *Host) Prefetch(stop <-chan struct{}) {
	q := &h.prefetch
	jobs := make(chan prefetchJob, maxPrefetches)
	var running sync.WaitGroup
	for range prefetchers {
		running.Go(func() {
			for j := range jobs {
				select {
				case <-stop:
				default:
					h.readAhead(j)
				}
				h.Store.Post(j.rangeID, j.write)
			}
		})
	}
	q.mu.Lock()
	q.jobs = jobs
	q.mu.Unlock()
	<-stop
	q.mu.Lock()
	q.jobs = nil
	q.mu.Unlock()
	close(jobs)
	running.Wait()
}

// postWrite never blocks.
func (h *Host) postWrite(rangeID uint64, w *replica.Write) {
	if !h.enqueueIfCold(rangeID, w) {
		h.Store.Post(rangeID, w)
	}
}

func (h *Host) enqueueIfCold(rangeID uint64, w *replica.Write) bool {
	q := &h.prefetch
	q.mu.RLock()
	defer q.mu.RUnlock()
	if q.jobs == nil {
		return false
	}
	reads := h.cfg.MVCC.ColdReads(w.Req)
	if len(reads) == 0 {
		return false
	}
	select {
	case q.jobs <- prefetchJob{rangeID, w, reads}:
		return true
	default:
		return false
	}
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
}
