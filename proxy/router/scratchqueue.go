package router

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/proxy/internal/spill"
)

// A response that finds the scratch space busy gives up its file and memory, and queues. Each file that is
// released gives the next ones their turn. Nothing announces free disk space or descriptors, so a response
// also tries again after a pause.
const (
	// scratchPauses make half the time of a request.
	scratchPauses = 8
	// streamScratchPause is the pause of a response that has no time limit.
	streamScratchPause = time.Second
)

var errWaitedForScratch = fmt.Errorf("%w (%w)", ErrTooManyRequests, spill.ErrBusy)

// scratchState is what a share keeps between its tries.
type scratchState struct {
	// busy is set from a failed try until its wait begins.
	busy bool
	// arrival is its place in the queue, or 0 before its first wait.
	arrival uint64
	pauses  int
}

type scratchWait struct {
	principal string
	arrival   uint64
	turn      func()
}

// scratchQueue has the waiting responses in the order of their arrival.
type scratchQueue struct {
	mu       sync.Mutex
	arrivals uint64
	waiting  []*scratchWait
}

// push queues a share. leave reports whether it has removed the share before its turn.
func (q *scratchQueue) push(s *Share, turn func()) (leave func() bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.arrivals++
	s.scratch.arrival = cmp.Or(s.scratch.arrival, q.arrivals)
	w := &scratchWait{principal: s.client.Principal, arrival: s.scratch.arrival, turn: turn}
	i, _ := slices.BinarySearchFunc(q.waiting, w, func(a, b *scratchWait) int { return cmp.Compare(a.arrival, b.arrival) })
	q.waiting = slices.Insert(q.waiting, i, w)
	return func() bool {
		q.mu.Lock()
		defer q.mu.Unlock()
		i := slices.Index(q.waiting, w)
		if i >= 0 {
			q.waiting = slices.Delete(q.waiting, i, i+1)
		}
		return i >= 0
	}
}

// released gives a turn to the first response of each principal. The pool decides whose share has room.
func (q *scratchQueue) released() {
	var turns []func()
	served := map[string]bool{}
	q.mu.Lock()
	q.waiting = slices.DeleteFunc(q.waiting, func(w *scratchWait) bool {
		if served[w.principal] {
			return false
		}
		served[w.principal] = true
		turns = append(turns, w.turn)
		return true
	})
	q.mu.Unlock()
	for _, turn := range turns {
		turn()
	}
}

// queueForScratch empties the share and queues it. That counts as a wait, so clients that do not read lose their files.
func (s *Share) queueForScratch(turn func()) (leave func() bool) {
	s.scratch.busy = false
	s.empty()
	s.again()
	s.of.waits.Add(1)
	return s.of.scratch.push(s, turn)
}

// awaitScratch waits until the share should try again, or ctx ends.
func (s *Share) awaitScratch(ctx context.Context) error {
	waiting, cancel := context.WithTimeout(ctx, streamScratchPause)
	defer cancel()
	leave := s.queueForScratch(cancel)
	<-waiting.Done()
	leave()
	return ctx.Err()
}

// whenScratch calls f when the share should try again, or with ErrTooManyRequests after its last pause.
func (r *Router) whenScratch(s *Share, f func(error)) {
	pauses := scratchPauses
	if s.waited { // Half of its time has gone on waiting for memory.
		pauses /= 2
	}
	if s.scratch.pauses >= pauses {
		f(errWaitedForScratch)
		return
	}
	r.counters.add(&r.counters.RoomWaits, 1)
	leave := s.queueForScratch(func() { f(nil) })
	r.cfg.After(r.cfg.RequestTimeout/2/scratchPauses, func() {
		if leave() {
			s.scratch.pauses++
			f(nil)
		}
	})
}
