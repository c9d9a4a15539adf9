package backup

import (
	"errors"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// outsideFloors is what a point knows about the keys outside its tenants, besides the one floor that each file
// records for them all.
type outsideFloors struct {
	// first and last are the AuthSnapshot.OutsideFloors of the full backup and of the last file.
	first, last []*placementpb.Floor
	// recorded are the tenants of the last file, of which the point lacks the later ones.
	recorded *placementpb.TenantSet
}

// floorsOf returns the floors of a point that has these tenants (R17). Each is the highest that a file
// records up to the point's revision, and at least that below which the full backup lacks history.
func floorsOf(p *archive.Point, tenants *placementpb.TenantSet, outside outsideFloors) tenancy.Floors {
	set := tenancy.Floors{Current: placementpb.Floors{0: -1}}
	for _, t := range tenants.All() {
		set.Current[t.Id] = placementpb.Floors(nil).Of(t)
	}
	for _, f := range p.Files {
		// In any order: maximums.
		for id := range set.Current {
			floor, ok := f.Floors[id]
			if len(f.Floors) == 0 {
				floor, ok = f.Compacted, true
			}
			if ok && floor <= p.Revision {
				set.Raise(id, floor)
			}
		}
	}
	if len(outside.last) > 0 {
		outside.refine(&set, p)
	}
	full := p.Files[0]
	for _, id := range slices.Sorted(maps.Keys(full.Floors)) {
		if id == 0 || tenants.ByID(id) != nil {
			continue
		}
		if prefix := outside.prefixOf(id); prefix != nil {
			set.Leave(&placementpb.Floor{Tenant: id, Prefix: prefix, Revision: full.Floors[id]})
		} else {
			set.Raise(0, full.Floors[id])
		}
	}
	return set
}

// refine confines the floors of removed tenants to their prefixes. The full backup's own floors are an upper bound
// of what it lacks, and are all that is known if release 0.8.0 or earlier wrote it.
func (o outsideFloors) refine(set *tenancy.Floors, p *archive.Point) {
	shared, ok := p.Files[0].Floors[0]
	if !ok {
		shared = p.Files[0].Compacted
	}
	set.Current[0] = shared
	for _, f := range o.first {
		if floor := min(f.Revision, shared); len(f.Prefix) == 0 {
			set.Current[0] = floor
		} else {
			set.Leave(&placementpb.Floor{Tenant: f.Tenant, Prefix: f.Prefix, Revision: floor})
		}
	}
	for _, f := range o.last {
		switch {
		case f.Revision > p.Revision:
		case len(f.Prefix) == 0:
			set.Raise(0, f.Revision)
		default:
			set.Leave(f)
		}
	}
}

// prefixOf returns that of a tenant which the point lacks, or nil if it is unknown.
func (o outsideFloors) prefixOf(id uint64) []byte {
	if at := slices.IndexFunc(o.last, func(f *placementpb.Floor) bool { return f.Tenant == id }); at >= 0 {
		return o.last[at].Prefix
	}
	return o.recorded.ByID(id).GetPrefix()
}

// Keys are those from Start up to End. An empty End is that of the keyspace.
type Keys struct{ Start, End []byte }

// FirstRevision implements archive.Keys. It is the highest of their floors (R17).
func (k Keys) FirstRevision(full *archive.File) (int64, error) {
	if len(full.Floors) == 0 {
		return max(full.Compacted, 1), nil
	}
	p := &archive.Point{Revision: full.Revision, Files: []*archive.File{full}}
	users, err := p.Users()
	if err != nil {
		return 0, err
	}
	tenants := placementpb.NewTenantSet(users.Tenants)
	set := floorsOfFull(full, tenants, users.OutsideFloors)
	return max(min(set.ByKey(tenants).Highest(k.Start, k.End), full.Compacted), 1), nil
}

// floorsOfFull returns the floors of a full backup alone, given the tenants and the outside floors of its auth state.
func floorsOfFull(full *archive.File, tenants *placementpb.TenantSet, outside []*placementpb.Floor) tenancy.Floors {
	set := floorsOf(&archive.Point{Revision: full.Revision, Files: []*archive.File{full}}, tenants, outsideFloors{outside, outside, tenants})
	for _, t := range tenants.All() {
		if _, recorded := full.Floors[t.Id]; !recorded { // It is newer than the keys.
			set.Raise(t.Id, full.Compacted)
		}
	}
	return set
}

// SourceOfFull returns a source that has the revisions, floors and users of a full backup, and nothing else yet.
func SourceOfFull(summary archive.Summary, state archive.State) (*Source, error) {
	users, err := state.Users()
	if err != nil {
		return nil, err
	}
	s := &Source{Revision: summary.Revision, Compacted: summary.Compacted}
	if s.Auth, _, err = decodeAuth(state); err != nil || len(summary.Floors) == 0 {
		return s, err
	}
	s.SetFloors(floorsOfFull(&archive.File{Summary: summary}, s.Auth.Tenants(), users.OutsideFloors), s.Auth.Tenants())
	return s, nil
}

// SetFloors sets Compacted and Floors. etcd knows one compacted revision, which must be the highest (R17).
func (s *Source) SetFloors(set tenancy.Floors, tenants *placementpb.TenantSet) {
	s.Compacted = max(s.Compacted, set.Highest())
	if set.Current.Lowest(tenants) < s.Compacted {
		s.Floors = set.List(tenants)
	}
}

// adoptFloorsOfPoint is adoptFloors for a point with the state of its last file, which has the recorded tenants.
func (r *Restore) adoptFloorsOfPoint(p *archive.Point, last archive.State, recorded *placementpb.TenantSet) error {
	if len(p.File().Floors) == 0 {
		return nil
	}
	ofFirst, err := (&archive.Point{Files: p.Files[:1]}).Users()
	if err != nil {
		return err
	}
	ofLast, err := last.Users()
	if err != nil {
		return err
	}
	r.adoptFloors(floorsOf(p, r.Meta.Auth.Tenants(), outsideFloors{ofFirst.OutsideFloors, ofLast.OutsideFloors, recorded}))
	return nil
}

// adoptFloors replaces the one compacted revision, unless a bump has compacted all keys.
func (r *Restore) adoptFloors(set tenancy.Floors) {
	if r.opts.BumpRevision > 0 {
		return
	}
	tenants := r.Meta.Auth.Tenants()
	r.floors = mvcc.MinThresholds(set.ByKey(tenants), mvcc.UniformThresholds(r.Meta.Revision)) // A snapshot's tenants may be newer than its keys.
	r.Meta.Compacted, r.Meta.Floors = set.Current.Lowest(tenants), placementpb.Floors{}
	for _, f := range set.Current.List() {
		if f.Revision > r.Meta.Compacted {
			r.Meta.Floors[f.Tenant] = f.Revision
		}
	}
	for _, f := range set.Former {
		if f.Revision > max(r.Meta.Compacted, 0) {
			r.Meta.FormerFloors = append(r.Meta.FormerFloors, f)
		}
	}
}

// storeThresholds makes the floors the GC thresholds of the new engine, which has no history below them.
func (r *Restore) storeThresholds(db *pebble.DB) error {
	compacted := max(r.Meta.Compacted, 0)
	if r.floors.Highest(nil, nil) <= compacted {
		return nil
	}
	b := db.NewBatch()
	err := mvcc.StageThresholds(b, db, r.floors, compacted)
	if err == nil {
		err = b.Commit(pebble.Sync)
	}
	return errors.Join(err, b.Close())
}
