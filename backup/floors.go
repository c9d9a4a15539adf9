package backup

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/storage/gc"
	"github.com/hawser-kv/hawser/internal/tenancy/retained"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// floorsOf returns the floors of a point that has these tenants (R17). Each is the highest that a file
// records up to the point's revision, and at least that below which the full backup lacks history.
func floorsOf(p *archive.Point, tenants *placementpb.TenantSet) retained.Floors {
	floors := retained.Floors{0: -1}
	for _, t := range tenants.All() {
		floors[t.Id] = placementpb.Floors(nil).Of(t)
	}
	// In any order, here and below: maximums.
	for id, floor := range p.Files[0].Floors {
		if tenants.ByID(id) == nil { // The keys of a removed tenant are outside now.
			floors[0] = max(floors[0], floor)
		}
	}
	for _, f := range p.Files {
		for id := range floors {
			floor, ok := f.Floors[id]
			if len(f.Floors) == 0 {
				floor, ok = f.Compacted, true
			}
			if ok && floor <= p.Revision {
				floors[id] = max(floors[id], floor)
			}
		}
	}
	return floors
}

// adoptFloors replaces the one compacted revision of a point that has floors.
func (r *Restore) adoptFloors(p *archive.Point) {
	if r.opts.BumpRevision > 0 || len(p.File().Floors) == 0 {
		return
	}
	r.floors = floorsOf(p, r.Meta.Auth.Tenants())
	r.Meta.Compacted, r.Meta.Floors = r.floors.Lowest(), placementpb.Floors{}
	// In any order: they go into a map.
	for id, floor := range r.floors {
		if floor > r.Meta.Compacted {
			r.Meta.Floors[id] = floor
		}
	}
}

// storeThresholds makes the floors the GC thresholds of the new engine, which has no history below them.
func (r *Restore) storeThresholds(db *pebble.DB) error {
	if r.floors == nil {
		return nil
	}
	var spans []gc.Span
	for id, span := range retained.Spans(r.Meta.Auth.Tenants(), rangepb.Span{}) {
		spans = append(spans, gc.Span{Start: span.Start, End: span.End, Revision: max(r.floors[id], 0)})
	}
	b := db.NewBatch()
	err := gc.Stage(b, db, gc.Of(spans, 0), max(r.Meta.Compacted, 0))
	if err == nil {
		err = b.Commit(pebble.Sync)
	}
	return errors.Join(err, b.Close())
}
