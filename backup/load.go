package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/engine"
)

// Load cuts the versions into ranges, by size and at the boundaries of operators, rules and shares. It ingests those that the member
// holds into a new engine, with their events, lease index and key counts. It builds tables in the engine's directory on fs. With
// a nil store it only learns the ranges. After an error the engine must be discarded.
func (r *Restore) Load(ctx context.Context, fs vfs.FS, e *engine.Engine, store *mvcc.Store) error {
	l := &loader{
		Restore: r, retention: mvcc.Retention{Revision: r.Meta.Revision, Compacted: r.Meta.Compacted},
		leases: make(map[int64]*meta.RestoredLease, len(r.Meta.Leases)), kept: r.fixedBoundaries(),
		current: new(mvcc.Version), newer: new(mvcc.Version),
	}
	for i := range r.Meta.Leases {
		l.leases[r.Meta.Leases[i].ID] = &r.Meta.Leases[i]
	}
	if store == nil {
		return l.addAll(ctx)
	}
	if err := store.SetForgotten(r.Meta.Compacted); err != nil {
		return err
	}
	l.ingester = newIngester(fs, e, store, r.space)
	defer l.ingester.close()
	l.derived = scratch.NewSorter(r.space, scratch.DefaultSortBytes)
	defer l.derived.Close()
	l.deriver = store.NewDeriver()

	events, derived := l.ingester.newTables("events"), l.ingester.newTables("derived")
	events.Options.FilterPolicy = nil // Nothing looks for an event that is missing.
	both, ctx := errgroup.WithContext(ctx)
	if r.events != nil {
		both.Go(func() error { return writeSorted(ctx, r.events, events) })
	}
	both.Go(func() error {
		if err := e.Fault.Write(func() error { return l.addAll(ctx) }); err != nil {
			return err
		}
		return writeSorted(ctx, l.derived, derived)
	})
	if err := both.Wait(); err != nil {
		return err
	}
	if err := l.ingester.wait(); err != nil {
		return err
	}
	for _, tables := range []*tableWriter{events, derived} {
		if err := tables.Ingest(e.DB); err != nil {
			return err
		}
	}
	return r.storeThresholds(e.DB)
}

// addAll takes all versions, ends the last range and frees their scratch space.
func (l *loader) addAll(ctx context.Context) error {
	err := l.eachSlice(ctx, Loading, func(slice *SortedVersions, step func(int) error) error {
		err := slice.rows.Each(func(key, row []byte) error {
			if err := step(len(key) + len(row)); err != nil {
				return err
			}
			return l.add(key, row)
		})
		if err != nil || l.ingester == nil {
			return err
		}
		return l.ingester.wait() // The size of the next slice follows from the free space.
	})
	if err != nil {
		return err
	}
	l.Boundaries = append(l.Boundaries, l.kept...)
	if err := errors.Join(l.checkFollows(nil), l.endRange(nil)); err != nil || l.versions == nil {
		return err
	}
	return l.versions.Close()
}

// loader takes version rows in the engine's order: by key, newest first.
type loader struct {
	*Restore
	retention mvcc.Retention
	leases    map[int64]*meta.RestoredLease

	// current is the row being added, and newer the row before it.
	current, newer *mvcc.Version
	// rangeStart is the last boundary that the size has called for, and rangeBytes the size since. Only
	// those boundaries end an ingest, so the number of kept ones costs nothing.
	rangeStart []byte
	rangeBytes int64
	// kept are the boundaries of operators, rules and shares that are above the current key.
	kept [][]byte

	// ingester and derived are nil if nothing is to be loaded. derived gets the derived rows that are not among l.events.
	ingester *ingester
	derived  *scratch.Sorter
	deriver  mvcc.Deriver
	// warned is the last tenant that noteLostSource has warned of.
	warned *placementpb.Tenant
}

// add takes the next row, and loads it if it stays and the member holds its key.
func (l *loader) add(key, row []byte) error {
	v := l.current
	if err := v.DecodeRow(key, row); err != nil {
		return err
	}
	l.retention.Compacted = l.floorOf(v.Key)
	if keep, err := l.retention.Keeps(key, row); err != nil || !keep {
		return err
	}
	var err error
	if bytes.Equal(v.Key, l.newer.Key) {
		err = l.checkFollows(v)
	} else if err = l.checkFollows(nil); err == nil {
		err = l.beginKey(v)
	}
	if err != nil {
		return err
	}
	l.noteLostSource(v)
	held, valueBytes := l.holds(v.Key), len(v.Value)
	if !held {
		valueBytes = valueLength(v)
	}
	l.rangeBytes += int64(len(v.Key)+valueBytes) + versionWeight
	l.current, l.newer = l.newer, l.current
	if l.ingester == nil || !held {
		return nil
	}
	if l.events != nil && v.Revision > l.retention.Compacted {
		err = l.deriver.RowsButEvent(v, key, row, l.addDerived)
	} else {
		err = l.deriver.Rows(key, row, l.addDerived)
	}
	if err != nil {
		return err
	}
	return l.ingester.addVersion(key, row)
}

// noteLostSource warns of a tenant that keeps source revisions, at its first imported version without one (R18).
func (l *loader) noteLostSource(v *mvcc.Version) {
	if v.Origin == importmark.Ordinary || v.SourceRevision != 0 {
		return
	}
	t := tenancy.TenantAt(l.Meta.Auth.Tenants(), v.Key)
	if t == l.warned || !t.GetSourceRevisions() || t.Import != nil {
		return
	}
	l.warned = t
	warning := fmt.Sprintf("The imported keys of tenant %q have new mod revisions, because release 0.6.0 has copied them without their source's", t.Name)
	if l.opts.BumpRevision == 0 {
		warning += "; restart its clients, or restore with --bump-revision so that they list their keys again"
	}
	l.Warnings = append(l.Warnings, warning)
}

// floorOf returns the revision at which a key is compacted.
func (r *Restore) floorOf(key []byte) int64 {
	if floor := r.floors.At(key); floor > max(r.Meta.Compacted, 0) {
		return floor
	}
	return r.Meta.Compacted
}

// addDerived takes a row that is derived from the version being added.
func (l *loader) addDerived(key, value []byte) error {
	if mvcc.IsCompactedEvent(key, l.retention.Compacted) {
		return nil
	}
	return l.derived.Add(key, value)
}

// checkFollows verifies that l.newer can follow older, which is nil if the key has no older
// version. Key counts and compaction rely on this.
func (l *loader) checkFollows(older *mvcc.Version) error {
	v, wasLive := l.newer, older != nil && !older.Tombstone
	var ok bool
	switch {
	case len(v.Key) == 0, v.Revision <= l.floorOf(v.Key):
		ok = true
	case v.Tombstone:
		ok = wasLive
	case v.Origin != importmark.Ordinary:
		ok = v.Origin == importmark.ImportOrigin(wasLive)
	case wasLive:
		ok = v.Number == older.Number+1 && v.CreateRevision == older.CreateRevision
	default:
		ok = v.Number == 1
	}
	if ok {
		return nil
	}
	return fmt.Errorf("%w: the history of key %.200q is inconsistent at revision %d; use another copy, "+
		"or restore without history by adding --bump-revision and --mark-compacted", etcdfile.ErrDamaged, v.Key, v.Revision)
}

// beginKey takes the newest version of a key, and adds the boundaries up to it.
func (l *loader) beginKey(v *mvcc.Version) error {
	isBoundary := false
	for ; len(l.kept) > 0 && bytes.Compare(l.kept[0], v.Key) <= 0; l.kept = l.kept[1:] {
		l.Boundaries, isBoundary = append(l.Boundaries, l.kept[0]), bytes.Equal(l.kept[0], v.Key)
	}
	if l.rangeBytes >= l.opts.RangeBytes {
		boundary := bytes.Clone(v.Key)
		if err := l.endRange(boundary); err != nil {
			return err
		}
		if !isBoundary {
			l.Boundaries = append(l.Boundaries, boundary)
		}
		l.rangeStart, l.rangeBytes = boundary, 0
	}
	if !v.Tombstone {
		l.Keys++
	}
	switch lease, position := l.leases[v.Lease], len(l.Boundaries); {
	case v.Lease == 0:
	case lease == nil:
		l.Unleased++
	case len(lease.Ranges) == 0 || lease.Ranges[len(lease.Ranges)-1] != position:
		lease.Ranges = append(lease.Ranges, position)
	}
	return nil
}

// endRange has the current range ingested and counted. end is nil for the end of the keyspace.
func (l *loader) endRange(end []byte) error {
	if l.ingester == nil {
		return nil
	}
	return l.ingester.endRange(l.rangeStart, end)
}
