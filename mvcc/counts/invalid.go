package counts

import (
	"bytes"
	"errors"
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
// followed. Step 3 stores the counts and removes the row of step 1. If
// the process dies before that, the next start counts the keys.

// Invalidate says that the keys of [start, end) are about to change by other
// means than Apply. start and end are boundaries (EnsureBoundary), or the index
// knows of no keys in the runs around them.
func (x *Index) Invalidate(b *pebble.Batch, start, end []byte) error {
	s := span{slices.Clone(start), slices.Clone(end)}
	x.mu.Lock()
	defer x.mu.Unlock()
	// Reset reads all keys of the runs at its edges, and an empty one may get another snapshot meanwhile.
	for _, edge := range [][]byte{s.start, s.end} {
		if _, r := x.mu.dir.run(edge); r.count == 0 && !r.distrusted() && !bytes.Equal(r.start, edge) {
			x.tryCutLocked(edge)
		}
	}
	return x.mu.invalid.begin(b, s)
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
		if now := x.cutter(); inner == nil || now != cut {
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

// install stores the runs of a span and ends its invalidity. The runs at its edges may reach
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
	}
	err = x.restructure(func(b *pebble.Batch) error {
		d := &x.mu.dir
		if nowLo, nowHi := d.around(s.start, s.end); x.cutterLocked() != cut || !bytes.Equal(nowLo, lo) || !bytes.Equal(nowHi, hi) {
			return nil
		}
		if before != nil {
			_, first := d.run(lo)
			before[0].boundary = first.boundary
		}
		d.replaceSpan(lo, hi, slices.Concat(before, inner, after))
		x.resets.Add(1)
		done = true
		err := errors.Join(x.stageTiedLocked(b, d.find(lo)), x.mu.invalid.end(b, s))
		if err == nil && s.end != nil {
			_, err = x.tryBoundaryLocked(b, s.end)
		}
		return err
	})
	return done, err
}
