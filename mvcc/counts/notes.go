package counts

import (
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/mvcc/keys"
)

// notes are the late and boundary rows in the engine, or on the way to it in a
// batch. A checkpoint removes those of the interval that it ends and those of the
// one before: a batch with a note of that one may have been committed after the
// checkpoint that ended it.
type notes struct {
	// engine is nil unless the index was loaded from one.
	engine *pebble.DB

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
	return n.removeLate(b)
}

// removeLate removes every late row in the engine. A batch may span any number of checkpoints, and its
// rows are then in neither list. A replay from such a row would count folded changes twice, once a
// split has made a run whose asOf omits them.
func (n *notes) removeLate(b *pebble.Batch) error {
	prefix := slices.Clip(keys.MVCCMeta(latePrefix))
	if n.engine != nil && visit(n.engine, prefix, func(rest, _ []byte) error { return b.Delete(append(prefix, rest...), nil) }) == nil {
		return nil
	}
	// This needs no read, but slows all reads of its memtable.
	return b.DeleteRange(prefix, append(prefix, 0xff), nil)
}

// stored begins a new interval, as the checkpoint is in the engine.
func (n *notes) stored() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.previous, n.mu.current = n.mu.current, nil
}
