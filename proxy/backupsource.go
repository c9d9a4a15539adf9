package proxy

import (
	"context"
	"math"

	"github.com/hawser-kv/hawser/internal/storage/gc"
	"github.com/hawser-kv/hawser/internal/tenancy/floors"
	"github.com/hawser-kv/hawser/internal/tenancy/hold"
	"github.com/hawser-kv/hawser/internal/tenancy/retained"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
)

// BackupSource is what the Backup stream reads.
type BackupSource struct {
	Keyspace *Keyspace
	// LocalPin may be nil for a keyspace without replicas.
	LocalPin remote.LocalPin
	// Auth returns a state of authentication that has every change acknowledged before the call.
	Auth func(context.Context) (*placementpb.AuthSnapshot, error)
	// Floors returns the tenants, and their floors in a copy at a point that the sequencer has just given.
	Floors func(router.Point) (*placementpb.TenantSet, floors.Set)
	// Holds keeps history for copiers.
	Holds *hold.Copy
}

// BackupStorage is a Storage that serves the Backup stream.
type BackupStorage interface{ BackupSource() BackupSource }

// backups implements admin.Backups.
type backups struct {
	storage   BackupStorage
	admission *admission.Controller
	// readsHeld lets Changes read compacted history that the nodes have not removed yet.
	readsHeld bool
}

// flooredPin is versions that lack the history below floors.
type flooredPin struct {
	mvcc.PinnedVersions
	floors retained.Floors
}

// Floors returns those with which the versions were pinned.
func (p flooredPin) Floors(router.Point) retained.Floors { return p.floors }

// Pin leaves out each tenant's history below its floor.
func (b backups) Pin(ctx context.Context) (router.Point, mvcc.PinnedVersions, error) {
	source := b.storage.BackupSource()
	var used retained.Floors
	at, pinned, err := source.Keyspace.PinAbove(ctx, source.LocalPin, func(p router.Point) gc.Thresholds {
		tenants, exact := source.Floors(p)
		used = exact.ByID(tenants, p.Compacted)
		return exact.ByKey(tenants)
	})
	if err != nil {
		return at, nil, err
	}
	return at, flooredPin{PinnedVersions: pinned, floors: used}, nil
}

// Floors returns those that an increment records at a point.
func (b backups) Floors(at router.Point) retained.Floors {
	tenants, exact := b.storage.BackupSource().Floors(at)
	return exact.ByID(tenants, at.Compacted)
}

func (b backups) Changes(ctx context.Context, after int64, begin func(router.Point) error, visit func(*mvcc.Event) error) error {
	keyspace := b.storage.BackupSource().Keyspace
	at, pieces, err := keyspace.resolve(ctx, rangepb.Span{})
	switch {
	case err != nil:
		return err
	case after > at.Revision:
		return mvcc.ErrFutureRev
	case after < at.Compacted && !b.readsHeld, keyspace.hasGapAbove(after):
		return mvcc.ErrCompacted
	}
	at.Compacted = min(at.Compacted, after) // The backup has the history from there on.
	if err := begin(at); err != nil {
		return err
	}
	return keyspace.changes(ctx, rangepb.Span{}, pieces, after, at.Revision, visit)
}

// Auth adds the floors of removed tenants, whose prefixes must not be in the unencrypted part of a backup.
// They are read after the pin, so none is lower than the one that it used.
func (b backups) Auth(ctx context.Context) (*placementpb.AuthSnapshot, error) {
	source := b.storage.BackupSource()
	all, err := source.Auth(ctx)
	if err != nil {
		return nil, err
	}
	_, compacted := source.Keyspace.Frontier.Revision()
	if _, exact := source.Floors(router.Point{Revision: math.MaxInt64, Compacted: compacted}); len(exact.Former) > 0 {
		all.OutsideFloors = exact.List(nil)
	}
	return all, nil
}

func (b backups) Pacer() func() { return newBulkPacer(b.admission).Rest }
