package mvcc

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// compaction removes what no read at or above a key's GC threshold can see. It implements GCStore.
//
// What stays of each key is its newest version at or below the threshold, unless that is a tombstone
// below it (etcd/C3). A tombstone at the threshold, and the index rows there, serve a watch that
// begins at it.
//
// The revision index names the garbage: an event at or below the threshold supersedes the version
// before it. So a pass costs what was written, not what is stored. Most rows name that version, the
// prior. For the others it is looked up, so the events of a window are sorted by key, and
// neighbours share blocks.
//
// Only the thresholds are durable. After a crash a pass begins at the first row that is left, and
// removing twice is harmless. Steps need no sync: the WAL keeps their order, so an index row is never
// gone while its garbage has come back.
type compaction struct {
	reader        *reader
	counts        *liveCounts
	indexComplete func() int64
	// done is what Removed returns. It changes under the mutex.
	done    atomic.Pointer[Thresholds]
	removed atomic.Uint64 // versions, since the start

	sync.Mutex
	windowEvents int   // how many events a window holds at most
	pass         *pass // nil between passes
	abandoned    bool  // again has ended the last pass
	trimmed      int64 // the last range deletion of the index ended here
	lookups      int64 // of versions that no row of the index names
}

func (c *compaction) Thresholds() Thresholds { return c.reader.gaps.byKey() }

func (c *compaction) Removed() Thresholds { return *c.done.Load() }

// again has the next pass for [start, end) begin at the first row of the index: rows come there by
// other means than Apply. The current pass goes on without these keys, unless it relies on its range
// deletion. Its successor then does not, so a series of snapshots cannot starve the other keys.
func (c *compaction) again(start, end []byte) {
	c.Lock()
	defer c.Unlock()
	others := ThresholdsWithin(start, end, 0, UnboundedThreshold)
	done := MinThresholds(c.Removed(), others)
	c.done.Store(&done)
	c.trimmed = 0
	if p := c.pass; p != nil && p.rowByRow {
		p.to, p.trim = MinThresholds(p.to, others), 0
		p.window = slices.DeleteFunc(p.window, func(e namedVersion) bool { return others.At(e.key) == 0 })
		p.spent = slices.DeleteFunc(p.spent, func(r spentRow) bool { return others.At(r.key) == 0 })
		p.complete = 0
	} else if p != nil {
		c.pass, c.abandoned = nil, true
	}
}

// BeginPass returns ErrPending while a deletion at or below the target of its keys is not written out.
func (c *compaction) BeginPass(to Thresholds) error {
	complete := c.indexComplete()
	c.Lock()
	defer c.Unlock()
	for p := range c.reader.pending.all().each() {
		if p.rev <= to.Highest(p.start, p.end) {
			return ErrPending
		}
	}
	p := newPass(c.Removed(), to)
	if err := c.reader.raiseThresholds(to, p.trim, pebble.Sync); err != nil {
		return err
	}
	c.counts.index.Forget(p.trim)
	lowest := c.Thresholds().Lowest
	for s := range p.to.Spans(nil, nil) {
		if s.Revision > p.trim {
			c.counts.index.ForgetSpan(s.Start, s.End, lowest)
		}
	}
	p.complete = complete
	p.rowByRow = p.rowByRow || c.abandoned
	c.pass, c.abandoned = p, false
	return nil
}

func (c *compaction) StepPass(maxEvents int) (GCPass, error) {
	c.Lock()
	defer c.Unlock()
	p := c.pass
	switch {
	case p == nil:
		return GCPass{Ended: true}, nil
	case c.reader.reindexing():
		return p.GCPass, nil
	}
	err := c.collect(p, maxEvents)
	if err == nil && len(p.window) == 0 && len(p.spent) > 0 {
		err = c.removeSpent(p, max(maxEvents, 1))
	}
	if err == nil && len(p.spent) == 0 && len(p.window)+len(p.unread) == 0 {
		err = c.finish(p)
	}
	if err != nil {
		return p.GCPass, fmt.Errorf("mvcc: compact up to %d: %w", p.to.Highest(nil, nil), err)
	}
	return p.GCPass, nil
}

// collect does one step through the window, after it has read the next one if nothing of the last is left.
func (c *compaction) collect(p *pass, maxEvents int) (err error) {
	if len(p.window)+len(p.spent) == 0 && len(p.unread) > 0 {
		if err := p.readWindow(c.reader.db, c.windowEvents); err != nil {
			return err
		}
	}
	step := p.nextStep(max(maxEvents, 1))
	g := garbage{c: c, pass: p, batch: c.reader.db.NewBatch()}
	defer func() { err = errors.Join(err, g.batch.Close()) }()
	if err := c.reader.withCursor(nil, nil, false, func(versions *cursor) error {
		g.versions = versions
		return g.commit(step)
	}); err != nil {
		return err
	}
	c.removed.Add(g.removed)
	p.Collected += int64(len(step))
	if p.window = p.window[len(step):]; len(p.window) == 0 {
		p.window = nil // its keys go
	}
	return nil
}

// finish completes a pass that has collected all its events.
func (c *compaction) finish(p *pass) error {
	if p.trim > c.trimmed {
		lower, upper := EventSpan(0, p.trim-1)
		if err := c.reader.db.DeleteRange(lower, upper, pebble.NoSync); err != nil {
			return err
		}
	}
	done := MaxThresholds(c.Removed(), p.to)
	c.done.Store(&done)
	c.pass, c.trimmed, p.Ended = nil, p.trim, true
	return nil
}

// SetForgotten durably raises the GC threshold of all keys to rev, and begins a pass. Everything at
// or below rev is applied to every range of this engine, and committed. A revision that is not
// above the forgotten one changes nothing. ErrPending while a deletion at or below it is not written out.
func (s *Store) SetForgotten(rev int64) error {
	if rev <= s.Forgotten() {
		return nil
	}
	return s.GC.BeginPass(UniformThresholds(rev))
}

// Removed returns how many versions compactions have removed since the start.
func (s *Store) Removed() uint64 { return s.compaction.removed.Load() }

// Backlog estimates how many events the current pass has still to go through.
func (s *Store) Backlog() int64 {
	c := &s.compaction
	c.Lock()
	defer c.Unlock()
	if c.pass == nil {
		return 0
	}
	return c.pass.backlog()
}
