package backup

import (
	"context"
	"errors"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
)

// This file spares a member that holds all keys the survey, if it has so much space that no estimate is needed.

const (
	// roomPerNeededByte is how many times the free space must exceed the most that the rows can take.
	roomPerNeededByte = 2
	// derivedRowBytes bounds what an event, a head row or a row of the lease index takes besides the key of its version.
	derivedRowBytes = 64
)

// readShare makes the first pass of a divided restore.
func (r *Restore) readShare(ctx context.Context) error {
	if r.opts.HoldsAll == nil || !r.opts.HoldsAll(r.Meta.Configuration) {
		return r.divide(ctx)
	}
	err := r.sortWhole(ctx)
	if err == nil {
		r.shares = r.opts.Divide(r.Meta.Configuration, nil)
	}
	if !errors.Is(err, scratch.ErrNoSpace) {
		return err
	}
	if err := r.Close(); err != nil {
		return err
	}
	r.versions, r.events, r.digest = nil, nil, rowDigest{}
	return r.divide(ctx)
}

// sortWhole sorts all versions and their events. A snapshot has those in order, so they cost less here than once the versions
// are sorted by key. It returns scratch.ErrNoSpace as soon as the space is not ample for the sorts and the load.
func (r *Restore) sortWhole(ctx context.Context) error {
	room, err := r.space.Room()
	if err != nil {
		return err
	}
	isAmple := func(rowBytes int64) bool { return sortBytes(rowBytes)+rowBytes <= room/roomPerNeededByte }
	if !isAmple(r.input.bytes) {
		return scratch.ErrNoSpace
	}
	r.versions = NewSortedVersions(r.space, scratch.DefaultSortBytes)
	r.events = scratch.NewSorter(r.space, scratch.DefaultSortBytes/2)
	var rowBytes int64
	var eventKey, event []byte
	return r.input.each(r.stage(ctx, Reading, r.input.bytes), func(v *mvcc.Version) error {
		key, row := r.digest.add(v)
		rowBytes += mostBytes(v, key, row)
		if !isAmple(rowBytes) {
			return scratch.ErrNoSpace
		}
		if v.Revision > r.floorOf(v.Key) && v.Revision <= r.Meta.Revision {
			eventKey, event = v.AppendEvent(eventKey[:0], event[:0])
			if err := r.events.Add(eventKey, event); err != nil {
				return err
			}
		}
		return r.versions.addRow(key, row)
	})
}

// mostBytes bounds the size of a version's row and of those that are derived from it.
func mostBytes(v *mvcc.Version, key, row []byte) int64 {
	derived := 1
	if v.Lease != 0 {
		derived++
	}
	if len(row) >= mvcc.LargeRowBytes {
		derived++
	}
	return int64(len(key) + len(row) + sortedRowBytes + derived*(len(key)+derivedRowBytes))
}
