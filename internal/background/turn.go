package background

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// This file has the lock that a task or a request may hold while it waits. A sync.Mutex would block the
// simulation, and its waiters cannot give up.

// Lock lets its callers proceed one at a time, in the order of their arrival. The zero value is ready for use.
type Lock struct {
	mu sync.Mutex
	// queue has the function that wakes each caller. The first has the turn.
	queue list.List
}

// Take waits for a task's turn. It fails only if the task's group stops. release may be called again.
func (l *Lock) Take(t *Task) (release func(), err error) {
	return l.TakeWithin(t, Forever)
}

// TakeWithin is Take that also fails after a timeout. A free lock is taken even if no time is left.
func (l *Lock) TakeWithin(t *Task, timeout time.Duration) (release func(), err error) {
	err = AwaitErr(t, timeout, func(done func(error)) func() {
		release = l.join(func() { done(nil) })
		return release
	})
	return release, err
}

// TakeContext is Take for a request. It fails only if the context ends.
func (l *Lock) TakeContext(ctx context.Context) (release func(), _ error) {
	granted := make(chan struct{})
	release = l.join(func() { close(granted) })
	if !WaitFor(ctx, granted) {
		release()
		return nil, ctx.Err()
	}
	return release, nil
}

// join queues a caller. leave ends its turn or its wait.
func (l *Lock) join(wake func()) (leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	entry := l.queue.PushBack(wake)
	if l.queue.Len() == 1 {
		wake()
	}
	return func() { l.leave(entry) }
}

func (l *Lock) leave(entry *list.Element) {
	l.mu.Lock()
	defer l.mu.Unlock()
	hadTurn := entry == l.queue.Front()
	l.queue.Remove(entry)
	if next := l.queue.Front(); hadTurn && next != nil {
		next.Value.(func())()
	}
}
