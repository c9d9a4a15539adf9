package auth

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// turns are slots that keys take by turns: who waits for one key waits behind others of
// that key, and for at most one of each other key at a time.
type turns struct {
	maxWaiting, maxOfKey int
	refused              atomic.Uint64

	mu   sync.Mutex
	free int
	// lines are those that wait, by key; order has each key once, the next first.
	lines map[string][]chan struct{}
	order []string
	count int
}

func newTurns(slots, maxWaiting, maxOfKey int) *turns {
	return &turns{free: slots, maxWaiting: maxWaiting, maxOfKey: maxOfKey, lines: map[string][]chan struct{}{}}
}

// acquire waits for a slot; then release gives it back. ErrTooManyWaiting, or the
// context's error.
func (t *turns) acquire(ctx context.Context, key string) error {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		return nil
	}
	line := t.lines[key]
	// A key waits in no more places than are left, and always in one, so others cannot lock it out.
	if len(line) >= min(t.maxOfKey, max(t.maxWaiting-t.count, 1)) {
		t.mu.Unlock()
		t.refused.Add(1)
		return ErrTooManyWaiting
	}
	mine := make(chan struct{}, 1)
	if len(line) == 0 {
		t.order = append(t.order, key)
	}
	t.lines[key] = append(line, mine)
	t.count++
	t.mu.Unlock()
	select {
	case <-mine:
		return nil
	case <-ctx.Done():
	}
	t.mu.Lock()
	i := slices.Index(t.lines[key], mine)
	if i < 0 { // its turn has come meanwhile
		t.mu.Unlock()
		t.release()
		return ctx.Err()
	}
	t.remove(key, i)
	if len(t.lines[key]) == 0 {
		t.order = slices.DeleteFunc(t.order, func(k string) bool { return k == key })
	}
	t.mu.Unlock()
	return ctx.Err()
}

// remove takes the i-th out of the line of a key.
func (t *turns) remove(key string, i int) {
	line := slices.Delete(t.lines[key], i, i+1)
	t.count--
	if len(line) == 0 {
		delete(t.lines, key)
		return
	}
	t.lines[key] = line
}

// release gives a slot back, to the first of the key whose turn it is.
func (t *turns) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.order) == 0 {
		t.free++
		return
	}
	key := t.order[0]
	t.order = t.order[1:]
	t.lines[key][0] <- struct{}{}
	t.remove(key, 0)
	if len(t.lines[key]) > 0 {
		t.order = append(t.order, key)
	}
}

func (t *turns) waiting() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count
}
