package snapshot

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// A restored range has a mark among its rows until its derived rows are complete: the
// floor of its versions.
const markFormat = 1

var marks = durable.Rows{Format: markFormat}

func markRow(group uint64, floor int64) raftlog.Row {
	key := durable.GroupKey(group, durable.KindRestored)
	return raftlog.Row{Key: key, Value: marks.Seal(binary.AppendUvarint(marks.Begin(nil), uint64(floor)), 0, key)}
}

// Install puts a complete stream in the place of the replica that is here, if any: the
// rows of the group, own among them (raftgroup.Install.Rows), and the versions of the
// span and of the span that the replica had. The caller sees to it that nothing of the
// group is staged or applied meanwhile (raftgroup.Work.Install), and that no other
// replica has keys of either span (Spans). It blocks for as long as the engine needs.
//
// When it returns nil everything is durable. Errors: ErrPending and ErrBaseChanged, after which another attempt may
// be made; after any other the replica must be loaded again, from whatever there is.
func (in *Incoming) Install(db *pebble.DB, store *mvcc.Store, own []raftlog.Row) error {
	if !in.done {
		panic("snapshot: install of a stream that is not complete")
	}
	if err := in.install(db, store, own); err != nil {
		return fmt.Errorf("install %s: %w", in.header, err)
	}
	return nil
}

func (in *Incoming) install(db *pebble.DB, store *mvcc.Store, own []raftlog.Row) (err error) {
	span, absorbed, err := in.replaced(db)
	if err != nil {
		return err
	}
	rows, floor := append(slices.Clone(in.groupRows), own...), in.header.lowestFloor()
	b := db.NewBatch()
	defer func() { err = errors.Join(err, b.Close()) }()
	if in.header.HasData {
		// A deletion that is still to be written out would be written over the new
		// versions.
		if pending, err := mvcc.PendingIn(db, span.Start, span.End); err != nil {
			return err
		} else if pending {
			return ErrPending
		}
		if in.patch != nil {
			if err := in.patch.checkBase(in.header); err != nil {
				return err
			}
		}
		if excised, ok := in.excised(span); ok {
			if err := CheckEdges(in.excises, excised); err != nil {
				return err
			}
		}
		if in.descriptor { // a removal leaves no replica to complete
			rows = append(rows, markRow(in.header.Group, floor))
		}
		r := store.Replace(span.Start, span.End, floor)
		r.Floors = in.header.Floors
		if err := r.Begin(b); err != nil {
			return err
		}
	}
	var groups []uint64
	if in.Clips == nil {
		groups = append(groups, in.header.Group)
	}
	if absorbed != nil {
		groups, rows = append(groups, absorbed.RangeId), append(rows, replica.MergedAway(absorbed).Row())
	}
	groupTable, err := in.writeGroupTable(groups, rows)
	if err != nil {
		return err
	}
	// What was written before the ingest and is not synced could be lost while the
	// ingest survives: an applied state, a vote, the log of another group. So
	// everything before is synced.
	if b.Empty() {
		err = db.LogData(nil, pebble.Sync)
	} else {
		err = b.Commit(pebble.Sync)
	}
	if err != nil {
		return err
	}
	// One version edit: the versions of before go, and all the new rows come. The
	// group's rows of before are hidden by a deletion in its table.
	in.step("synced")
	if err := in.ingest(db, groupTable, span); err != nil {
		return err
	}
	in.step("ingested")
	if in.header.HasData {
		if err := in.derive(db, store.Replace(span.Start, span.End, floor)); err != nil {
			return err
		}
	}
	in.step("finished")
	return in.fs.RemoveAll(in.dir)
}

// excised returns the part of the replaced span whose versions the ingest excises, if there is one. A patch
// excises only what the replica has beyond the snapshot.
func (in *Incoming) excised(replaced rangepb.Span) (_ rangepb.Span, ok bool) {
	if in.patch == nil {
		return replaced, in.header.HasData
	}
	return rangepb.Span{Start: in.header.Span.End, End: replaced.End}, !in.header.Span.Covers(replaced)
}

// ingest adds the tables to the engine, and excises what they replace.
func (in *Incoming) ingest(db *pebble.DB, groupTable string, replaced rangepb.Span) error {
	span, excises := in.excised(replaced)
	lower, upper := VersionsOf(span)
	versions := pebble.KeyRange{Start: lower, End: upper}
	tables := append([]string{groupTable}, in.versions.Paths...)
	switch {
	case in.ExciseGroup:
		return in.exciseBoth(db, groupTable, versions)
	case excises:
		return in.excise(db, versions, tables...)
	}
	return db.Ingest(context.Background(), tables)
}

// replaced returns the span whose versions are replaced: that of the snapshot, with what
// the replica and the absorbed range have today. What they have not split off yet is nobody
// else's here. absorbed is nil if there is none, or if the replica has applied the merge meanwhile.
func (in *Incoming) replaced(db *pebble.DB) (span rangepb.Span, absorbed *rangepb.RangeDescriptor, err error) {
	span = in.header.Span
	if !in.descriptor { // the meta group has no span, and a removal names its own
		return span, nil, nil
	}
	for _, id := range []uint64{in.header.Group, in.Absorbs} {
		if id == 0 {
			continue
		}
		saved, err := replica.Load(db, id)
		if errors.Is(err, replica.ErrNoReplica) {
			continue
		}
		if err != nil {
			return span, nil, err
		}
		old := saved.Descriptor.Span()
		if id == in.Absorbs {
			absorbed = saved.Descriptor
		} else if merged := bytes.Equal(old.Start, span.Start) && in.header.Epoch > saved.Descriptor.Epoch; !merged && !old.Covers(span) {
			return span, nil, fmt.Errorf("the replica has %v, the snapshot has %v", old, span)
		}
		if !span.Covers(old) {
			span.End = old.End
		}
	}
	return span, absorbed, nil
}

// writeGroupTable writes the rows of the group, in order, and the deletion of all that the
// groups had.
func (in *Incoming) writeGroupTable(groups []uint64, rows []raftlog.Row) (path string, err error) {
	slices.SortFunc(rows, func(a, b raftlog.Row) int { return bytes.Compare(a.Key, b.Key) })
	path = in.fs.PathJoin(in.dir, "group.sst")
	file, err := in.fs.Create(path, "snapshot")
	if err != nil {
		return "", err
	}
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(file), in.opts)
	for _, id := range slices.Sorted(slices.Values(groups)) {
		if err == nil {
			err = w.DeleteRange(durable.GroupKey(id, 0), durable.GroupKey(id+1, 0))
		}
	}
	for _, r := range rows {
		if err == nil {
			err = w.Set(r.Key, r.Value)
		}
	}
	return path, errors.Join(err, w.Close())
}

// derive finishes a replacement from the outlines. That needs scratch files, so after a failure it
// tries again without any, as Recover does.
func (in *Incoming) derive(db *pebble.DB, r *mvcc.Replacement) error {
	r.Rest = in.Rest
	index := &indexWriter{in: in, db: db, sorter: scratch.NewSorterWith(in.createScratch, in.SortBytes)}
	fast := *r
	fast.Outline, fast.Index = &in.outline, index
	if in.patch != nil {
		fast.Changed = &in.patch.changed
	}
	err := finish(db, in.header.Group, fast.Finish)
	_ = index.sorter.Close() // Its directory is removed next.
	in.closeOutlines()
	if err == nil {
		return nil
	}
	return finish(db, in.header.Group, r.Finish)
}

// finish derives what belongs to the versions, and removes the mark.
func finish(db *pebble.DB, group uint64, derive func() error) error {
	if err := derive(); err != nil {
		return err
	}
	return db.Delete(durable.GroupKey(group, durable.KindRestored), pebble.NoSync)
}

// Recover completes, at the start and before anything is applied, what a crash has
// interrupted: ranges whose versions came and whose derived rows did not all. groups are
// those with a replica here. It returns those that it completed.
func Recover(db *pebble.DB, store *mvcc.Store, groups []uint64) (recovered []uint64, err error) {
	for _, id := range groups {
		key := durable.GroupKey(id, durable.KindRestored)
		row, found, err := pebblerow.Get(db, key)
		if err != nil {
			return recovered, fmt.Errorf("snapshot: range %d: %w", id, err)
		}
		if !found {
			continue
		}
		floor, err := decodeMark(key, row)
		if err != nil {
			return recovered, fmt.Errorf("snapshot: range %d: %w", id, err)
		}
		saved, err := replica.Load(db, id)
		if err != nil {
			return recovered, err
		}
		span := saved.Descriptor.Span()
		if err := finish(db, id, store.Replace(span.Start, span.End, floor).Finish); err != nil {
			return recovered, fmt.Errorf("snapshot: range %d: %w", id, err)
		}
		recovered = append(recovered, id)
	}
	return recovered, nil
}

func decodeMark(key, row []byte) (floor int64, err error) {
	payload, err := marks.Open("mark of a restored range", key, row)
	if damaged, ok := errors.AsType[*durable.DamagedError](err); ok {
		return 0, fmt.Errorf("%w: row %x: %s", raftlog.ErrCorrupt, key, damaged.Reason)
	}
	if err != nil {
		return 0, err
	}
	v, n := binary.Uvarint(payload)
	if n <= 0 || n != len(payload) || v>>63 != 0 {
		return 0, fmt.Errorf("%w: row %x", raftlog.ErrCorrupt, key)
	}
	return int64(v), nil
}
