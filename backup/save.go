// Package backup converts between a Hawser keyspace and snapshots or backups (DESIGN.md). It never knows the network,
// or holds the data in memory.
package backup

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/hawser-kv/hawser/backup/dangling"
	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Source is a cluster's state at one revision.
type Source struct {
	Revision, Compacted int64
	// Floors are as in etcdfile.State.
	Floors []*placementpb.Floor
	// Leases maps lease IDs to their TTLs, and Auth is the state of authentication. Neither is older than Revision.
	Leases map[int64]int64
	Auth   *auth.State
	// LeaseTenants has the tenants that leases record (R15).
	LeaseTenants map[int64]uint64
	// Configuration may be nil. A snapshot has no place for it.
	Configuration *placementpb.Configuration
	// Dates are those of the revisions, for the bump of a recovery. They may be empty.
	Dates clock.Marks

	// Bytes estimates the size of the versions.
	Bytes int64
	// Each visits them once, with a key's newest version before its others. A version is valid during the call.
	// Until it returns, it may add to Leases, and lower Compacted.
	Each func(visit func(*mvcc.Version) error) error
	// Dangling has the leases that keys name although the cluster lacks them, which a copy must lack too. Each may add one before it visits its key.
	Dangling map[int64]bool
	// Close releases what Each reads.
	Close func() error
}

// PinnedSource returns a source that has the versions of a pin, and nothing else yet. Their values may be packed.
func PinnedSource(revision, compacted int64, pinned mvcc.PinnedVersions) *Source {
	each := func(visit func(*mvcc.Version) error) error {
		var v mvcc.Version
		return pinned.Each(func(key, row []byte) error {
			if err := v.DecodePackedRow(key, row); err != nil {
				return err
			}
			return visit(&v)
		})
	}
	return &Source{Revision: revision, Compacted: compacted, Bytes: pinned.DiskBytes(), Each: each, Close: pinned.Close}
}

// FindDangling has a source of pinned versions fill in its Dangling. The census must have preceded the pin.
func (s *Source) FindDangling(census dangling.Census) {
	finder, each := dangling.NewFinder(census), s.Each
	s.Dangling = finder.Found
	s.Each = func(visit func(*mvcc.Version) error) error {
		return each(func(v *mvcc.Version) error {
			finder.Visit(v)
			return visit(v)
		})
	}
}

// Versions is Each, and adds the leases of live keys that have ended since.
func (s *Source) Versions(visit func(*mvcc.Version) error) error {
	var lastKey []byte
	return s.Each(func(v *mvcc.Version) error {
		if newest := string(v.Key) != string(lastKey); newest {
			lastKey = append(lastKey[:0], v.Key...)
			if v.Lease != 0 && s.Leases[v.Lease] == 0 && !s.Dangling[v.Lease] {
				s.Leases[v.Lease] = endedLeaseTTL
			}
		}
		return visit(v)
	})
}

// LeaseList returns the leases by ID. They are complete once Versions has returned.
func (s *Source) LeaseList() []etcdfile.Lease { return leaseList(s.Leases, s.LeaseTenants) }

// LaterGrants returns the users who have gained access after the source's revision. etcd's format cannot show that (R16).
func (s *Source) LaterGrants() access.ExposureReport {
	later := access.ExposureReport{}
	for _, g := range s.Auth.Grants() {
		if g.Since > s.Revision {
			later[g.User] = g
		}
	}
	return later
}

// RefuseLaterGrants returns the risk of a snapshot that has them, or nil if there are none.
func RefuseLaterGrants(later access.ExposureReport) error {
	return later.Err("the users are newer than the keys", "try again, use 'hawser backup create'")
}

const (
	// scratchFactor is the scratch space that a save is expected to need per stored byte. It sorts one copy, in which only large
	// values are compressed.
	scratchFactor = 3
	// endedLeaseTTL is given to a lease that had keys at the snapshot's revision and ended before
	// the leases were read. The restored lease expires at once, as the original did.
	endedLeaseTTL = 1
	// yieldBytes is how much data is processed between two pauses.
	// A row counts rowWeight more than its size.
	yieldBytes, rowWeight = 64 << 10, 256
)

// Save sorts source into an etcd database in scratch space. It closes source as soon as
// it has read the versions. It calls pause between short steps. The caller closes the result.
func Save(ctx context.Context, source *Source, space scratch.Space, pause func()) (db *etcdfile.Database, err error) {
	builder := etcdfile.NewBuilder(space)
	step := steps(ctx, math.MaxInt64, func(int64) { pause() })
	if err = space.Require(scratchFactor * source.Bytes); err == nil {
		err = source.Versions(func(v *mvcc.Version) error {
			if err := step(len(v.Key) + len(v.Value) + rowWeight); err != nil {
				return err
			}
			return builder.Add(v)
		})
	}
	if err = errors.Join(err, source.Close()); err == nil {
		db, err = builder.Finish(&etcdfile.State{
			Revision: source.Revision, Compacted: source.Compacted, Floors: source.Floors,
			Leases: source.LeaseList(), Auth: exportAuth(source.Auth),
		}, step)
	}
	if err != nil {
		return nil, errors.Join(err, builder.Close())
	}
	return db, nil
}

// leaseList returns leases by ID. They have no remaining time: an etcd without lease checkpoints would renew a
// lease to that time for ever.
func leaseList(ttls map[int64]int64, tenants map[int64]uint64) (leases []etcdfile.Lease) {
	for _, id := range slices.Sorted(maps.Keys(ttls)) {
		leases = append(leases, etcdfile.Lease{ID: id, TTL: ttls[id], Tenant: tenants[id]})
	}
	return leases
}

// steps returns the function that a long loop tells the size of each row. Once per yieldBytes, and from total on,
// it passes their sum to yield and notices cancellation.
func steps(ctx context.Context, total int64, yield func(done int64)) func(bytes int) error {
	var done, reported int64
	return func(bytes int) error {
		if done += int64(bytes); done-reported < yieldBytes && done < total {
			return nil
		}
		reported = done
		yield(done)
		return ctx.Err()
	}
}
