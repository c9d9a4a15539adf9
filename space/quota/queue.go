package quota

import (
	"container/list"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/background"
)

// queue lets tasks proceed one at a time, in the order of their arrival. Unlike a mutex, the turn
// may be held across a wait.
type queue struct {
	mu sync.Mutex
	// tasks holds a *background.Signal for each task. The first has the turn.
	tasks list.List
}

// join waits until the task is first, and reports whether it is. The caller must call leave in
// either case.
func (q *queue) join(t *background.Task, timeout time.Duration) (leave func(), first bool) {
	turn := new(background.Signal)
	q.mu.Lock()
	entry := q.tasks.PushBack(turn)
	q.mu.Unlock()
	first = q.isFirst(entry) || t.Wait(turn, timeout) && q.isFirst(entry)
	return func() { q.remove(entry) }, first
}

func (q *queue) isFirst(entry *list.Element) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.tasks.Front() == entry
}

func (q *queue) remove(entry *list.Element) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if next := entry.Next(); next != nil && q.tasks.Front() == entry {
		next.Value.(*background.Signal).Notify()
	}
	q.tasks.Remove(entry)
}
