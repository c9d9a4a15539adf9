package integrity

import (
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/background"
)

// turns lets tasks proceed one at a time, in the order of their arrival. The zero value is ready
// for use.
type turns struct {
	mu sync.Mutex
	// queue holds the callbacks of the tasks. The first has the turn.
	queue []*func(error)
}

// take waits for the task's turn. It fails only if the task's group stops.
func (q *turns) take(t *background.Task) (release func(), err error) {
	var grant func(error)
	release = func() { q.leave(&grant) }
	err = background.AwaitErr(t, background.Forever, func(done func(error)) func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		grant = done
		if q.queue = append(q.queue, &grant); len(q.queue) == 1 {
			done(nil)
		}
		return release
	})
	return release, err
}

func (q *turns) leave(entry *func(error)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.queue, entry)
	if q.queue = slices.Delete(q.queue, i, i+1); i == 0 && len(q.queue) > 0 {
		(*q.queue[0])(nil)
	}
}
