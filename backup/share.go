package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/planner"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file restores one member's share within the free space. The member still sees every key, so that all find the same ranges,
// leases and risks. But it sorts only its own values, and only one slice of the keyspace at a time.

const (
	// What a row takes besides its key and value: in a sort, in a table, and for its event besides the key.
	sortedRowBytes, storedRowBytes, eventRowBytes = 16, 6, 16
	// Each slice reads all input again. So a slice has at least one part in maxOwnSlices of the member's rows, and
	// one in maxSlices of all.
	maxOwnSlices, maxSlices = 32, 256
	// A slice is planned to leave one part in spareShare of the free space, since its size is an estimate.
	spareShare = 8
	// A sort of more than oneMergeBytes may need its space twice.
	oneMergeBytes = 16 << 30
)

// errInputChanged means that two passes over a snapshot or a backup differ.
var errInputChanged = errors.New("the data has changed while it was read; restore a copy that nothing writes to")

// Share is the keys from Start up to the next share, which have the same members.
type Share struct {
	Start []byte
	// Held is set if the restoring member is one of them.
	Held bool
}

// input is the versions of a restore, in the same order at each call of each. That tells step of about so many bytes.
type input struct {
	bytes int64
	each  func(step func(bytes int) error, visit func(*mvcc.Version) error) error
}

// demand is the disk space that the keys from one up to the next demand's need, by estimate.
type demand struct {
	key []byte
	// sorted is for their sort, and ownValues the part of that which only a load needs. loaded stays in use until the load ends.
	sorted, ownValues, loaded int64
}

// holds reports whether the member gets a replica of a key.
func (r *Restore) holds(key []byte) bool {
	if r.shares == nil {
		return true
	}
	next := sort.Search(len(r.shares), func(i int) bool { return bytes.Compare(r.shares[i].Start, key) > 0 })
	return r.shares[next-1].Held
}

// divide reads the input once without writing anything, has the keys divided, and checks that the member's share fits.
func (r *Restore) divide(ctx context.Context) error {
	s := newSurvey()
	err := r.input.each(r.stage(ctx, Reading, r.input.bytes), func(v *mvcc.Version) error {
		key, row := r.digest.add(v)
		s.add(v, key, row, r.floorOf(v.Key))
		return nil
	})
	if err != nil {
		return err
	}
	kept := s.kept.sorted()
	data := make([]planner.KeyBytes, len(kept))
	for i, row := range kept {
		data[i] = planner.KeyBytes{Key: row.key, Bytes: s.kept.scale(row, row.size)}
	}
	r.shares = r.opts.Divide(r.Meta.Configuration, data)
	r.estimateDemands(s, kept)
	return r.checkSpace()
}

// estimateDemands sets r.demands and r.leastSlice. kept are the rows of s.kept.
func (r *Restore) estimateDemands(s *survey, kept []sampledRow) {
	var demands []demand
	var own, all int64
	for _, row := range s.read.sorted() {
		d := demand{key: row.key, sorted: s.read.scale(row, row.size-row.valueBytes+sortedRowBytes)}
		if r.holds(row.key) {
			d.ownValues = s.read.scale(row, row.valueBytes)
			d.sorted += d.ownValues
			own += d.sorted
		}
		demands, all = append(demands, d), all+d.sorted
	}
	for _, row := range kept {
		if !r.holds(row.key) {
			continue
		}
		loaded := row.size*row.storedPercent/100 + storedRowBytes
		if row.revision >= r.floorOf(row.key) {
			event := int64(len(row.key)) + eventRowBytes
			loaded += event + sortedRowBytes + event/2 // It is sorted by revision, and then compressed.
		}
		demands = append(demands, demand{key: row.key, loaded: s.kept.scale(row, loaded)})
	}
	slices.SortFunc(demands, func(a, b demand) int { return bytes.Compare(a.key, b.key) })
	for _, d := range demands {
		if n := len(r.demands); n > 0 && bytes.Equal(r.demands[n-1].key, d.key) {
			r.demands[n-1].add(d)
		} else {
			r.demands = append(r.demands, d)
		}
	}
	r.leastSlice = max(own/maxOwnSlices, all/maxSlices)
}

func (d *demand) add(other demand) {
	d.sorted += other.sorted
	d.ownValues += other.ownValues
	d.loaded += other.loaded
}

// sortBytes returns the scratch space for a sort of rows that have some size.
func sortBytes(size int64) int64 {
	if size > oneMergeBytes {
		return 2 * size
	}
	return size
}

// checkSpace fails unless the loaded share fits beside the smallest slice. No slice divides the history of a key.
func (r *Restore) checkSpace() error {
	loaded, slice := int64(0), r.leastSlice
	for _, d := range r.demands {
		loaded += d.loaded
		slice = max(slice, d.sorted)
	}
	err := r.space.Require(loaded + sortBytes(slice))
	if !errors.Is(err, scratch.ErrNoSpace) {
		return err
	}
	return fmt.Errorf("this member's share takes about %d MiB, and would be less with more members or a lower --replicas: %w", loaded>>20+1, err)
}

// fitting returns how many of some demands make a slice for which there is room. loads is set if the slice is to be loaded.
func (r *Restore) fitting(demands []demand, room int64, loads bool) int {
	var sum demand
	for i, d := range demands {
		sum.add(d)
		needed := sortBytes(sum.sorted - sum.ownValues)
		if loads {
			needed = sortBytes(sum.sorted) + sum.loaded
		}
		if i > 0 && sum.sorted > r.leastSlice && needed > room-room/spareShare {
			return i
		}
	}
	return len(demands)
}

// eachSlice visits all versions, as sorted slices in key order. Only at the stage Loading do they have values: those that the member
// holds, and else their lengths. visit tells step of each row. If one slice can have everything, it is kept for later calls.
func (r *Restore) eachSlice(ctx context.Context, stage Stage, visit func(slice *SortedVersions, step func(bytes int) error) error) error {
	if r.versions != nil && stage != Loading {
		return visit(r.versions, func(int) error { return ctx.Err() })
	} else if r.versions != nil {
		return visit(r.versions, r.stage(ctx, stage, r.versions.size))
	}
	var span rangepb.Span
	for first := 0; ; span.Start = span.End {
		room, err := r.space.Room()
		if err != nil {
			return err
		}
		isWhole := first == 0 && r.fitting(r.demands, room, true) == len(r.demands)
		end := first + r.fitting(r.demands[first:], room, stage == Loading)
		span.End = nil
		if end < len(r.demands) {
			span.End = r.demands[end].key
		}
		// Reading and visiting each count as half of the slice's progress.
		all := float64(max(len(r.demands), 1))
		from, half := float64(first)/all, float64(end-first)/all/2
		slice := NewSortedVersions(r.space, scratch.DefaultSortBytes)
		err = r.fill(slice, span, isWhole || stage == Loading, r.partOfStage(ctx, stage, from, half, r.input.bytes))
		if err == nil {
			err = visit(slice, r.partOfStage(ctx, stage, from+half, half, slice.size))
		}
		if err == nil && isWhole {
			r.versions = slice
			return nil
		}
		if err = errors.Join(err, slice.Close()); err != nil || span.End == nil {
			return err
		}
		first = end
	}
}

// fill reads the input again, and adds the versions in a span to a slice. A value is replaced by its length, unless
// values are wanted and the member holds its key.
func (r *Restore) fill(slice *SortedVersions, span rangepb.Span, withValues bool, step func(bytes int) error) error {
	var digest rowDigest
	var length []byte
	err := r.input.each(step, func(v *mvcc.Version) error {
		key, row := digest.add(v)
		switch {
		case !span.Contains(v.Key):
			return nil
		case withValues && r.holds(v.Key):
			return slice.addRow(key, row)
		}
		outline := *v
		length = binary.AppendUvarint(length[:0], uint64(len(v.Value)))
		outline.Value = length
		return slice.Add(&outline)
	})
	if digest.size != r.digest.size || digest.sum() != r.digest.sum() {
		return cmp.Or(err, errInputChanged)
	}
	return err
}

// valueLength returns that of a version whose key the member does not hold.
func valueLength(outline *mvcc.Version) int {
	length, _ := binary.Uvarint(outline.Value) // A tombstone has no value, which gives 0.
	return int(length)
}
