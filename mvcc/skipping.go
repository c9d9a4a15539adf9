package mvcc

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

const (
	// chainVersions is the version number from which a key with older versions counts as a chain.
	chainVersions = 8
	// chainCost is the cost of getting past a chain, which visits every level of the engine that has
	// a part of it. Its unit is a step over a dead key.
	chainCost = 8
	// lookupCost is the waste per live key from which a key list pays, in the same unit.
	lookupCost = 6
	// sparseDeadKeys is the number of dead keys that cost as much as a point read from the engine.
	sparseDeadKeys = 16
	// freeMisses is how many point reads a key list may need before their share is judged.
	freeMisses = 2
	// runFraction sets when a scan turns to the counts: after the waste of this part of a dead run.
	runFraction = 16
	// plainDeadRuns is how many runs of dead keys a plain scan reads before it trusts a count alone.
	// Without a limit, a delete over the tombstones of a huge one could outlast its latches.
	plainDeadRuns = 1024
)

// waste is the work that history has caused a scan.
type waste struct {
	// dead counts keys that are deleted, and seeks past versions above the scan's revision. Each
	// live key takes one off, so that thinly spread history does not add up.
	dead   int64
	chains int64
}

func (w waste) cost() int64 { return w.dead + chainCost*w.chains }

// errWasteful ends cursor.scan at cursor.maxWaste. The iterator is at a key that was not visited.
var errWasteful = errors.New("mvcc: scan has reached its limit of waste")

// skippingScan is a scan that uses the counts to avoid history. It starts by iterating, so one
// that meets little history never relies on them. Then it goes on run by run: it skips runs without
// live keys, and looks up the keys that an earlier scan has listed instead of iterating.
type skippingScan struct {
	c     *cursor
	store *Store
	at    counts.Reading
	// settled says that the revision is fixed and completely applied. Only then are key lists used.
	settled bool
	opt     ScanOptions
	fn      func(*mvccpb.KeyValue) (bool, error)

	stopped bool  // fn has ended the scan
	dead    int64 // the dead keys of the parts so far
}

// run scans [start, end), which are the cursor's bounds.
func (s *skippingScan) run(start, end []byte) error {
	index := s.store.counts.index
	s.c.compacted = s.store.reader.gaps.byKey().At(start)
	start, more, err := s.scanClean(start, end)
	for more && err == nil {
		s.at.Confirmed = s.opt.Plain && s.dead < plainDeadRuns*index.RunKeys()
		part, ok := index.NextPart(start, end, s.at)
		if !ok {
			break
		}
		useLists := s.settled && !s.at.Confirmed
		if part.Listed && useLists {
			err = s.lookUp(part)
		} else {
			err = s.iterate(part.Start, part.End, useLists && !index.ListsFull())
		}
		more = !s.stopped && part.End != nil && !bytes.Equal(part.End, end)
		start = part.End
	}
	return err
}

// scanClean iterates until history has cost too much, or many LSM tombstones may follow. If more is
// true, the scan must go on from next.
func (s *skippingScan) scanClean(start, end []byte) (next []byte, more bool, err error) {
	c := s.c
	next, more = s.store.counts.index.CleanUntil(start, end)
	if more {
		if bytes.Equal(next, start) {
			return start, true, nil
		}
		c.it.SetBounds(VersionSpan(start, next))
	}
	c.waste, c.maxWaste = waste{}, s.minWaste()
	err = c.scanKeyValues(s.at.Revision, s.opt, s.visit)
	c.maxWaste = 0
	if !errors.Is(err, errWasteful) {
		return next, more && !s.stopped, err
	}
	next, err = c.userKey()
	return next, true, err
}

func (s *skippingScan) minWaste() int64 { return max(s.store.counts.index.RunKeys()/runFraction, 1) }

func (s *skippingScan) visit(kv *mvccpb.KeyValue) (more bool, err error) {
	more, err = s.fn(kv)
	s.stopped = !more
	return more, err
}

// iterate scans [start, end), and tells the index if it is empty. With listing, the index remembers
// its keys if that was wasteful.
func (s *skippingScan) iterate(start, end []byte, listing bool) error {
	c := s.c
	c.it.SetBounds(VersionSpan(start, end))
	c.waste, c.names, c.nameEnds = waste{}, c.names[:0], c.nameEnds[:0]
	hidden := -hiddenRows(c.it)
	empty := true
	err := c.scanKeyValues(s.at.Revision, s.opt, func(kv *mvccpb.KeyValue) (bool, error) {
		empty = false
		if listing = listing && len(c.names)+len(kv.Key) <= counts.MaxListBytes; listing {
			c.names = append(c.names, kv.Key...)
			c.nameEnds = append(c.nameEnds, len(c.names))
		}
		return s.visit(kv)
	})
	hidden += hiddenRows(c.it)
	if hidden >= minHiddenRows {
		c.waste.dead += hidden / removedKeyRows
	}
	s.dead += c.waste.dead
	if err == nil && empty && s.at.Confirmed {
		// After an error, the next scan reads the run again.
		_ = s.store.counts.index.ConfirmEmpty(start, end, s.store.counts.keys())
	}
	live := int64(len(c.nameEnds))
	if err != nil || !listing || c.waste.cost() < max(s.minWaste(), lookupCost*live) {
		return err
	}
	names, keys, from := bytes.Clone(c.names), make([][]byte, live), 0
	for i, to := range c.nameEnds {
		keys[i], from = names[from:to:to], to
	}
	if s.stopped {
		end = append(bytes.Clone(keys[len(keys)-1]), 0)
	}
	s.store.counts.index.Remember(counts.Part{Start: start, End: end, Keys: keys, Sparse: c.waste.dead >= sparseDeadKeys*live}, s.at)
	return nil
}

// lookUp visits those keys of a listed part that are live. A key with many versions was written
// lately, so the recent versions usually answer. They learn nothing from a scan, which would
// displace what gets need.
func (s *skippingScan) lookUp(part counts.Part) error {
	c := s.c
	c.it.SetBounds(VersionSpan(part.Start, part.End))
	need := withValue
	if s.opt.KeysOnly {
		need = withoutValue
	}
	c.copied = slices.Grow(c.copied[:0], maxRecentBytes)
	misses := 0
	for i, key := range part.Keys {
		var err error
		r, hit := s.store.reader.recentRow(c.copied, key, s.at.Revision, need)
		if !hit {
			if misses++; !part.Sparse && misses > freeMisses+i/2 {
				return s.iterate(key, part.End, false)
			}
			r, err = c.seekVersion(key, s.at.Revision, need)
		}
		if err = cmp.Or(err, s.opt.step()); err != nil {
			return err
		}
		if r.tombstone {
			if err := s.opt.dead(); err != nil {
				return err
			}
			continue
		}
		c.prefix = appendVersionPrefix(c.prefix[:0], key)
		r.prefix = c.prefix
		kv, err := c.arena.keyValue(r, s.opt)
		if err != nil {
			return err
		}
		s.opt.live(kv)
		if more, err := s.visit(kv); err != nil || !more {
			return err
		}
	}
	return nil
}
