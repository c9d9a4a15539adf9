package counts

import (
	"bytes"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// When the keys of a span are replaced under the index, by a snapshot of a range
// or by the removal of a replica, its counts are made again from the keys:
//
//	1. Invalidate(b, start, end); b is committed and synced
//	2. the keys change (ingest, delete)
//	3. Reset(start, end)
//
// From 1 to 3 counts in the span are taken from the keys and changes are not
// followed. The mark of step 1 goes with the first checkpoint after step 3; if
// the process dies before that, the next start does step 3.

// Invalidate says that the keys of [start, end) are about to change by other
// means than Apply. start and end are boundaries (EnsureBoundary), or the index
// knows of no keys in the runs around them.
func (x *Index) Invalidate(b *pebble.Batch, start, end []byte) error {
	s := span{slices.Clone(start), slices.Clone(end)}
	x.checkpointMu.RLock()
	defer x.checkpointMu.RUnlock()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.invalid.begin(s)
	return b.Set(invalidKey(s), noteRow, nil)
}

// Valid reports whether key lies outside all spans between Invalidate and Reset.
func (x *Index) Valid(key []byte) bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return !x.mu.invalid.has(key)
}

// Reset makes the counts of [start, end) again from the keys and ends their
// invalidity; start and end are boundaries from then on, and no others lie
// between them. Nothing is applied to the span meanwhile, and everything that
// was is committed.
func (x *Index) Reset(start, end []byte, scan Scanner) error {
	s := span{slices.Clone(start), slices.Clone(end)}
	// The runs are made without a lock, which every write needs.
	var inner []*run
	var cut cutter
	for {
		x.mu.RLock()
		now := x.cutterLocked()
		x.mu.RUnlock()
		if inner == nil || now != cut {
			var err error
			if inner, err = now.rebuild(scan, s.start, s.end); err != nil {
				return err
			}
			cut, inner[0].boundary = now, true
		}
		if done, err := x.install(s, inner, cut, scan); done || err != nil {
			return err
		}
	}
}

// install puts the runs of a span in place and ends its invalidity. The runs at its edges may reach
// further, so what lies outside is made again too. It reports false if a compaction or the reset of
// a neighbour has made that work stale.
func (x *Index) install(s span, inner []*run, cut cutter, scan Scanner) (done bool, err error) {
	x.mu.RLock()
	lo, hi := x.mu.dir.around(s.start, s.end)
	x.mu.RUnlock()
	var before, after []*run
	if bytes.Compare(lo, s.start) < 0 {
		if before, err = cut.rebuild(scan, lo, s.start); err != nil {
			return false, err
		}
	}
	if endBefore(s.end, hi) {
		if after, err = cut.rebuild(scan, s.end, hi); err != nil {
			return false, err
		}
		after[0].boundary = true
	}
	x.checkpointMu.RLock()
	defer x.checkpointMu.RUnlock()
	x.mu.Lock()
	defer x.mu.Unlock()
	if nowLo, nowHi := x.mu.dir.around(s.start, s.end); x.cutterLocked() != cut || !bytes.Equal(nowLo, lo) || !bytes.Equal(nowHi, hi) {
		return false, nil
	}
	if before != nil {
		_, first := x.mu.dir.run(lo)
		before[0].boundary = first.boundary
	}
	x.mu.dir.replaceSpan(lo, hi, slices.Concat(before, inner, after))
	x.mu.invalid.end(s)
	x.resets.Add(1)
	return true, nil
}

// Recover ends a load, after the replay: it resets what was invalid and makes
// the boundaries that were noted. No checkpoint is taken before. b, which the
// caller commits, gets what the index must remember.
func (x *Index) Recover(b *pebble.Batch, scan Scanner) error {
	x.mu.Lock()
	invalid, boundaries := slices.Clone(x.mu.invalid.open), x.mu.unmade
	x.mu.unmade = nil
	x.mu.Unlock()
	for _, s := range invalid {
		if err := x.Reset(s.start, s.end, scan); err != nil {
			return err
		}
	}
	if err := x.restoreBoundaries(b, boundaries, scan); err != nil {
		return err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, p := range x.mu.dir.pages {
		for _, r := range p.runs {
			r.ignoreUpTo = r.asOf // what was replayed may be applied once more
		}
	}
	return nil
}

// restoreBoundaries makes ascending boundaries, the middle one first. Each reads the run that it
// cuts, and all may lie in one run, so in key order the work would be quadratic.
func (x *Index) restoreBoundaries(b *pebble.Batch, boundaries [][]byte, scan Scanner) error {
	if len(boundaries) == 0 {
		return nil
	}
	middle := len(boundaries) / 2
	// Noted anew, even if it is there: the next checkpoint removes the note.
	if err := x.notes.add(b, boundaryKey(boundaries[middle])); err != nil {
		return err
	}
	if err := x.ForceBoundary(b, boundaries[middle], scan); err != nil {
		return err
	}
	if err := x.restoreBoundaries(b, boundaries[:middle], scan); err != nil {
		return err
	}
	return x.restoreBoundaries(b, boundaries[middle+1:], scan)
}
