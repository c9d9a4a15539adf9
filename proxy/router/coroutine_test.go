package router

import (
	"errors"
	"sync"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

func never(t *task) (struct{}, error) { return struct{}{}, t.wait(func() bool { return false }) }

// The bubble also fails the test if a coroutine outlives the stop.
func TestCoroutinesKeepFewStacksAndEndWithTheRouter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRouter(Config{Ranges: fakeRanges{}, Sequencer: fakeSequencer{}})
		for range 2 {
			var cancels []func()
			for range 2 * maxIdleStacks {
				cancels = append(cancels, start(r, nil, never, func(struct{}, error) { t.Error("answered after it was left") }))
			}
			if live, idle := r.coroutines.live.Len(), len(r.coroutines.idle); live != 2*maxIdleStacks || idle != 0 {
				t.Errorf("%d requests wait, and %d stacks are idle", live, idle)
			}
			for _, cancel := range cancels {
				cancel()
			}
			if idle := len(r.coroutines.idle); idle != maxIdleStacks {
				t.Errorf("%d stacks stay, want %d", idle, maxIdleStacks)
			}
		}
		var errs []error
		start(r, nil, never, func(_ struct{}, err error) { errs = append(errs, err) })
		r.Stop()
		start(r, nil, never, func(_ struct{}, err error) { errs = append(errs, err) })
		if len(errs) != 2 || !errors.Is(errs[0], ErrStopped) || !errors.Is(errs[1], ErrStopped) {
			t.Errorf("the requests before and after the stop end with %v", errs)
		}
	})
}

// A group that has stopped drops what it is given, and the request must still give back what it holds.
func TestOnlyExecOrTheEndResumesAnOffloadedTask(t *testing.T) {
	r := newWorld(t, 1).router
	for _, want := range []error{nil, ErrCanceled} {
		var resume func()
		var own *task
		var got []error
		cancel := start(r, func(f func()) { resume = f }, func(t *task) (struct{}, error) {
			own = t
			got = append(got, t.offload())
			return struct{}{}, nil
		}, func(struct{}, error) {})
		if own.wake(); len(got) > 0 {
			t.Fatal("an answer has resumed it on a worker")
		}
		if want != nil {
			if cancel(); len(got) == 0 {
				t.Fatal("it waits for exec after its caller has left")
			}
		}
		if resume(); len(got) != 1 || !errors.Is(got[0], want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

// Each answer is either taken by the request or refused, whichever goroutine runs it or ends it meanwhile.
func TestNoAnswerIsLostBesideTheEndOfATask(t *testing.T) {
	r := newWorld(t, 1).router
	const answers = 8
	for i := range 500 {
		var box *inbox[int]
		accounted := make(chan int, answers)
		cancel := start(r, func(f func()) { go f() }, func(t *task) (_ struct{}, err error) {
			box = &inbox[int]{t: t}
			for n := 0; n < answers && err == nil; n++ {
				var a int
				if a, err = box.next(); err == nil {
					accounted <- a
					err = t.offload()
				}
			}
			for _, a := range box.close() {
				accounted <- a
			}
			return struct{}{}, err
		}, func(struct{}, error) {})
		var all sync.WaitGroup
		for a := range answers {
			all.Go(func() {
				if !box.put(1 << a) {
					accounted <- 1 << a
				}
			})
			if a == i%(2*answers) {
				all.Go(cancel)
			}
		}
		sum := 0
		for range answers {
			sum += <-accounted
		}
		if all.Wait(); sum != 1<<answers-1 {
			t.Fatalf("accounted for the answers %b", sum)
		}
	}
}
