package mvcc

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// garbage stages the removal of what a step finds.
type garbage struct {
	c        *compaction
	pass     *pass
	batch    *pebble.Batch
	key      []byte
	versions *cursor
	removed  uint64 // versions
}

// commit removes the garbage of a step's events, which are in the order of a window.
func (g *garbage) commit(step []namedVersion) error {
	for len(step) > 0 {
		n := 1
		for n < len(step) && bytes.Equal(step[n].key, step[0].key) {
			n++
		}
		if err := g.ofKey(step[:n]); err != nil {
			return err
		}
		step = step[n:]
	}
	return g.batch.Commit(pebble.NoSync)
}

// ofKey stages the removal of what the events of one key in a step, oldest first, make garbage: all
// their versions but the newest, that too if it is a tombstone below the target, and what was before
// the oldest.
func (g *garbage) ofKey(events []namedVersion) error {
	target := g.pass.to.At(events[0].key)
	for i, e := range events {
		if last := i == len(events)-1; last && !(e.kind == eventDelete && e.rev < target) {
			break
		}
		if err := g.remove(e.key, Place{e.rev, e.sub}); err != nil {
			return err
		}
	}
	switch oldest := events[0]; {
	case oldest.prior != Place{}:
		if invariants.Enabled {
			g.c.verifyPrior(oldest)
		}
		return g.remove(oldest.key, oldest.prior)
	case oldest.kind == eventCreate && oldest.rev < target:
		// Before the creation there is nothing, or a tombstone. An event of its own
		// removes the tombstone, unless it is of the target itself.
		return nil
	default:
		return g.removeBefore(oldest)
	}
}

func (g *garbage) remove(key []byte, at Place) error {
	g.key = appendVersionKey(g.key[:0], key, at.Revision, at.Sub)
	g.removed++
	return g.batch.Delete(g.key, nil)
}

// removeBefore stages the removal of the version before an event. The versions
// before that are named by events of their own, which had their turn, unless they
// are older than the index: nothing else will name those, so they go, too.
func (g *garbage) removeBefore(e namedVersion) error {
	g.c.lookups++
	it := g.versions.it
	g.key = appendVersionKey(g.key[:0], e.key, e.rev, e.sub)
	for ok := it.SeekPrefixGE(g.key); ok; ok = it.Next() {
		r, err := rowOfKey(it.Key())
		if err != nil {
			return err
		}
		if r.place() == (Place{e.rev, e.sub}) {
			continue
		}
		if err := g.batch.Delete(it.Key(), nil); err != nil {
			return err
		}
		g.removed++
		if r.modRevision >= g.pass.first {
			break
		}
	}
	return it.Error()
}
