// Package backup converts between a Hawser keyspace and snapshots or backups (DESIGN.md). It never knows the network,
// or holds the data in memory.
package backup

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/backup/etcdfile"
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
	// Versions are pinned at Revision.
	Versions Versions
	// Leases maps lease IDs to their TTLs, and Auth is the state of authentication. Both were read
	// after the versions were pinned.
	Leases map[int64]int64
	Auth   *auth.State
	// LeaseTenants has the tenants that leases record (R15).
	LeaseTenants map[int64]uint64
}

// Versions are those of a Source.
type Versions interface {
	// DiskBytes estimates their compressed size.
	DiskBytes() int64
	// Each visits them once, with a key's newest version before its others. A version is valid during the call.
	// Until it returns, it may add to the source's Leases, and lower its Compacted.
	Each(visit func(*mvcc.Version) error) error
	Close() error
}

// Decoded is the Versions of pinned rows.
type Decoded struct{ mvcc.PinnedVersions }

// Each implements Versions.
func (d Decoded) Each(visit func(*mvcc.Version) error) error {
	var v mvcc.Version
	return d.PinnedVersions.Each(func(key, row []byte) error {
		if err := v.DecodeRow(key, row); err != nil {
			return err
		}
		return visit(&v)
	})
}

const (
	// scratchFactor is the scratch space that a save needs per byte of incompressible data: one
	// sorted copy, and a database whose pages are at least half full.
	scratchFactor = 3
	// endedLeaseTTL is given to a lease that had keys at the snapshot's revision and ended before
	// the leases were read. The restored lease expires at once, as the original did.
	endedLeaseTTL = 1
	// yieldBytes is how much data is processed between two pauses.
	// A row counts rowWeight more than its size.
	yieldBytes, rowWeight = 64 << 10, 256
)

// Save builds an etcd database from source in scratch space. It closes source.Versions as soon as
// it has read them. It calls pause between short steps. The caller closes the result.
func Save(ctx context.Context, source *Source, space scratch.Space, pause func()) (_ *etcdfile.Writer, err error) {
	sorter := scratch.NewSorter(space, scratch.DefaultSortBytes)
	defer sorter.Close()
	pace := pacer{ctx: ctx, pause: pause}
	if err = space.Require(scratchFactor * source.Versions.DiskBytes()); err == nil {
		err = sortByRevision(source, sorter, &pace)
	}
	if err = errors.Join(err, source.Versions.Close()); err != nil {
		return nil, err
	}
	w, err := etcdfile.NewWriter(space, sorter.MeanBytes())
	if err != nil {
		return nil, err
	}
	err = sorter.Each(func(key, value []byte) error {
		return cmp.Or(pace.step(len(key)+len(value)), w.AddRow(key, value))
	})
	if err == nil {
		err = w.Finish(source.state())
	}
	if err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

// sortByRevision feeds the versions to sorter, and adds the leases that live keys lack.
func sortByRevision(source *Source, sorter *scratch.Sorter, pace *pacer) error {
	var encoder etcdfile.RowEncoder
	var lastKey []byte
	return source.Versions.Each(func(v *mvcc.Version) error {
		if newest := string(v.Key) != string(lastKey); newest {
			lastKey = append(lastKey[:0], v.Key...)
			if v.Lease != 0 && source.Leases[v.Lease] == 0 {
				source.Leases[v.Lease] = endedLeaseTTL
			}
		}
		key, value, err := encoder.Encode(v)
		if err != nil {
			return err
		}
		return cmp.Or(pace.step(len(key)+len(value)), sorter.Add(key, value))
	})
}

// state leaves out the remaining time of leases: an etcd without lease checkpoints would renew a
// lease to that time for ever.
func (s *Source) state() *etcdfile.State {
	state := &etcdfile.State{Revision: s.Revision, Compacted: s.Compacted, Floors: s.Floors, Auth: exportAuth(s.Auth)}
	for _, id := range slices.Sorted(maps.Keys(s.Leases)) {
		state.Leases = append(state.Leases, etcdfile.Lease{ID: id, TTL: s.Leases[id], Tenant: s.LeaseTenants[id]})
	}
	return state
}

// pacer makes a long loop pause and notice cancellation.
type pacer struct {
	ctx   context.Context
	pause func()
	bytes int
}

func (p *pacer) step(bytes int) error {
	if p.bytes += bytes + rowWeight; p.bytes < yieldBytes {
		return nil
	}
	p.bytes = 0
	p.pause()
	return p.ctx.Err()
}
