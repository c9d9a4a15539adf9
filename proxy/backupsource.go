package proxy

import (
	"context"
	"math"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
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
	Floors func(router.Point) (*placementpb.TenantSet, tenancy.Floors)
	// Holds keeps history for copiers.
	Holds *tenancy.HoldCopy
}

// OutsideFloors returns the floors of the keys outside all tenants, or nil if no removed tenant has left one.
func (s BackupSource) OutsideFloors() []*placementpb.Floor {
	_, compacted := s.Keyspace.Frontier.Revision()
	if _, exact := s.Floors(router.Point{Revision: math.MaxInt64, Compacted: compacted}); len(exact.Former) > 0 {
		return exact.List(nil)
	}
	return nil
}

// backups implements admin.Backups.
type backups struct {
	*Config
	// readsHeld lets Changes read compacted history that the nodes have not removed yet.
	readsHeld bool
}

// Pin leaves out each tenant's history below its floor.
func (b backups) Pin(ctx context.Context) (router.Point, tenancy.RetainedFloors, mvcc.PinnedVersions, error) {
	source := b.Backups
	var used tenancy.RetainedFloors
	at, pinned, err := source.Keyspace.PinAbove(ctx, source.LocalPin, func(p router.Point) mvcc.Thresholds {
		tenants, exact := source.Floors(p)
		used = exact.ByID(tenants, p.Compacted)
		return exact.ByKey(tenants)
	})
	return at, used, pinned, err
}

func (b backups) Changes(ctx context.Context, after int64, begin func(router.Point, tenancy.RetainedFloors) error, visit func(*mvcc.Event) error) error {
	keyspace := b.Backups.Keyspace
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
	tenants, exact := b.Backups.Floors(at)
	if err := begin(at, exact.ByID(tenants, at.Compacted)); err != nil {
		return err
	}
	return keyspace.changes(ctx, rangepb.Span{}, pieces, after, at.Revision, visit)
}

// Auth adds the floors of removed tenants, whose prefixes must not be in the unencrypted part of a backup.
// They are read after the pin, so none is lower than the one that it used.
func (b backups) Auth(ctx context.Context) (*placementpb.AuthSnapshot, error) {
	all, err := b.Backups.Auth(ctx)
	if err == nil {
		all.OutsideFloors = b.Backups.OutsideFloors()
	}
	return all, err
}

func (b backups) Pacer() func() { return newBulkPacer(b.Admission).Rest }
