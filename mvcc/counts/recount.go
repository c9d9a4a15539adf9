package counts

import (
	"bytes"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// A run whose rows are corrupt or missing is uncounted, and may be as large as the store. A start counts
// only a bounded number of such keys. Verify cuts the rest into runs and counts them while the node serves.
const (
	// startRecountRuns times the keys of a run is that bound.
	startRecountRuns = 256
	// cutAheadRuns are cut at once. Under writes, each cut costs Verify a retry.
	cutAheadRuns = 64
)

// Recover ends a load: it counts the keys of the runs whose rows cannot be trusted. Those with corrupt
// versions stay distrusted, and so do large spans with corrupt rows. It precedes Apply.
func (x *Index) Recover(scan Scanner) error {
	return x.restructure(func(b *pebble.Batch) error { return x.recoverLocked(b, scan) })
}

func (x *Index) recoverLocked(b *pebble.Batch, scan Scanner) error {
	d := &x.mu.dir
	bounded := &boundedScanner{scan, startRecountRuns * x.runKeys}
	for _, s := range d.distrusted() {
		source := scan
		d.each(s, func(_ *page, r *run, _ []byte) {
			if r.uncounted {
				source = bounded
			}
		})
		runs, err := x.cutterLocked().rebuild(source, s.start, s.end)
		if pebble.IsCorruptionError(err) || errors.Is(err, errStopScan) {
			r := newRun(s.start, x.runKeys)
			r.doubt = 1
			r.uncounted = true
			runs = []*run{r}
		} else if err != nil {
			return err
		}
		_, first := d.run(s.start)
		runs[0].boundary = first.boundary
		for _, r := range runs {
			r.ignoreUpTo = r.asOf
		}
		d.replaceSpan(s.start, s.end, runs)
	}
	return errors.Join(x.mu.invalid.end(b, span{}), x.stageAllLocked(b))
}

// boundedScanner returns errStopScan once its histories have shown so many changes.
type boundedScanner struct {
	Scanner
	changes int64
}

func (s *boundedScanner) History(start, end []byte, after int64, fn func([]byte, int64, int) error) error {
	return s.Scanner.History(start, end, after, func(key []byte, rev int64, delta int) error {
		if s.changes == 0 {
			return errStopScan
		}
		s.changes--
		return fn(key, rev, delta)
	})
}

// cutUncounted cuts runs of the usual size from an uncounted run, from key on, because Verify holds a
// whole run in memory.
func (x *Index) cutUncounted(key []byte, scan Scanner) error {
	var rest span
	var uncounted bool
	x.withRunOf(key, func(_ *page, r *run, end []byte) { rest, uncounted = span{key, end}, r.uncounted })
	if !uncounted {
		return nil
	}
	starts, err := x.cutter().firstStarts(scan, rest)
	if err != nil {
		return err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, start := range starts {
		if _, r := x.mu.dir.run(start); r.uncounted && !bytes.Equal(r.start, start) {
			x.tryCutLocked(start)
		}
	}
	return nil
}

// firstStarts returns where the first runs of s should begin to be half full.
func (c cutter) firstStarts(scan Scanner, s span) ([][]byte, error) {
	starts := [][]byte{slices.Clone(s.start)}
	var previous []byte
	var changes int64
	err := scan.History(s.start, s.end, c.forgotten, func(key []byte, _ int64, _ int) error {
		if changes > c.runKeys/2 && !bytes.Equal(key, previous) {
			starts = append(starts, slices.Clone(key))
			changes = 0
		}
		if len(starts) > cutAheadRuns {
			return errStopScan
		}
		previous = append(previous[:0], key...)
		changes++
		return nil
	})
	if errors.Is(err, errStopScan) {
		err = nil
	}
	return starts, err
}
