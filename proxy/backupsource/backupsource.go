// Package backupsource is a server's side of backups and other copies: it reads the versions and the changes that the
// admin service streams, paces that work, and serves the holds that keep history for a copier.
//
// It must never copy history below a floor, or the placeholders of a follower's load.
package backupsource

import (
	"context"
	"math"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/keyspace"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/proxy/router"
)

// Source is what the Backup stream reads.
type Source struct {
	Keyspace *keyspace.Keyspace
	// LocalPin may be nil for a keyspace without replicas.
	LocalPin remote.LocalPin
	// Auth returns a state of authentication that has every change acknowledged before the call.
	Auth func(context.Context) (*placementpb.AuthSnapshot, error)
	// Floors returns the tenants, and their floors in a copy at a point that the sequencer has just given.
	Floors func(router.Point) (*placementpb.TenantSet, tenancy.Floors)
	// Recovered returns the highest floor that the recovery of a range has left, or 0. Floors omits those.
	Recovered func() int64
	// Holds keeps history for copiers.
	Holds *tenancy.HoldCopy
}

// OutsideFloors returns the floors of the keys outside all tenants, or nil if no removed tenant has left one.
func (s Source) OutsideFloors() []*placementpb.Floor {
	_, compacted := s.Keyspace.Frontier.Revision()
	if _, exact := s.Floors(router.Point{Revision: math.MaxInt64, Compacted: compacted}); len(exact.Former) > 0 {
		return exact.List(nil)
	}
	return nil
}

// Cluster is the admin.Backups of the whole cluster.
type Cluster struct {
	Source    Source
	Admission *admission.Controller
	// ReadsHeld lets Changes read compacted history that the nodes have not removed yet.
	ReadsHeld bool
}

// Pin leaves out each tenant's history below its floor.
func (b Cluster) Pin(ctx context.Context) (router.Point, tenancy.RetainedFloors, mvcc.PinnedVersions, error) {
	source := b.Source
	var used tenancy.RetainedFloors
	at, pinned, err := source.Keyspace.PinAbove(ctx, source.LocalPin, func(p router.Point) mvcc.Thresholds {
		tenants, exact := source.Floors(p)
		used = exact.ByID(tenants, p.Compacted)
		return exact.ByKey(tenants)
	})
	return at, used, pinned, err
}

// Changes visits the events after a revision, if the cluster has their true history.
func (b Cluster) Changes(ctx context.Context, after int64, begin func(router.Point, tenancy.RetainedFloors) error, visit func(*mvcc.Event) error) error {
	keys := b.Source.Keyspace
	at, pieces, err := keys.Resolve(ctx, rangepb.Span{})
	switch {
	case err != nil:
		return err
	case after > at.Revision:
		return mvcc.ErrFutureRev
	case after < at.Compacted && !b.ReadsHeld, keys.HasGapAbove(after):
		return mvcc.ErrCompacted
	}
	at.Compacted = min(at.Compacted, after) // The backup has the history from there on.
	tenants, exact := b.Source.Floors(at)
	if err := begin(at, exact.ByID(tenants, at.Compacted)); err != nil {
		return err
	}
	return keys.ReadChanges(ctx, rangepb.Span{}, pieces, after, at.Revision, visit)
}

// Auth adds the floors of removed tenants, whose prefixes must not be in the unencrypted part of a backup.
// They are read after the pin, so none is lower than the one that it used.
func (b Cluster) Auth(ctx context.Context) (*placementpb.AuthSnapshot, error) {
	all, err := b.Source.Auth(ctx)
	if err == nil {
		all.OutsideFloors = b.Source.OutsideFloors()
	}
	return all, err
}

// Pacer returns the pause of one backup.
func (b Cluster) Pacer() func() { return NewPacer(b.Admission).Rest }
