package counts

import (
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// notes are the late and boundary rows in the engine, or on the way to it in a
// batch. A checkpoint removes those of the interval that it ends and those of the
// one before: a batch with a note of that one may have been committed after the
// checkpoint that ended it.
type notes struct {
	mu struct {
		sync.Mutex
		current, previous [][]byte // keys
	}
}

// add writes a row.
func (n *notes) add(b *pebble.Batch, key []byte) error {
	n.found(key)
	return b.Set(key, noteRow, nil)
}

// addLate writes a late row for the stored runs that hold the given keys.
func (n *notes) addLate(b *pebble.Batch, rev int64, starts [][]byte) error {
	for _, start := range starts {
		if err := n.add(b, lateKey(rev, start)); err != nil {
			return err
		}
	}
	return nil
}

// found is told of a row that is in the engine already.
func (n *notes) found(key []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.current = append(n.mu.current, key)
}

// remove removes the rows that a checkpoint in the same batch makes needless.
func (n *notes) remove(b *pebble.Batch) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, key := range slices.Concat(n.mu.current, n.mu.previous) {
		if err := b.Delete(key, nil); err != nil {
			return err
		}
	}
	return nil
}

// stored begins a new interval, as the checkpoint is in the engine.
func (n *notes) stored() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.previous, n.mu.current = n.mu.current, nil
}
