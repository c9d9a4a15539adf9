package online

import (
	"cmp"
	"context"
	"iter"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Open returns the cluster's current state, whose versions arrive as they are read. No server needs disk space for that.
// The caller closes the source. If it is a tenant's user, a lease that is not the tenant's has no TTL in it.
func (c Cluster) Open(ctx context.Context) (_ *backup.Source, clusterID uint64, _ error) {
	// A cluster that has nothing to back up rejects the census too, and says why only in its answer to the stream.
	census, censusErr := c.takeCensus(ctx)
	var header *adminpb.BackupHeader
	var streamErr error
	next, stop := iter.Pull(func(yield func(*mvcc.Version) bool) {
		pass := func(v *mvcc.Version) error {
			if !yield(v) {
				return context.Canceled
			}
			return nil
		}
		streamErr = c.stream(ctx, 0, func(h *adminpb.BackupHeader) error {
			header = h
			return pass(nil)
		}, pass)
	})
	if _, begun := next(); !begun {
		return nil, 0, streamErr
	}
	source, err := c.sourceOf(ctx, header)
	if err = cmp.Or(censusErr, err); err != nil {
		stop()
		return nil, 0, err
	}
	source.Each = func(visit func(*mvcc.Version) error) error {
		for v, more := next(); more; v, more = next() {
			if err := visit(v); err != nil {
				return err
			}
		}
		return streamErr
	}
	source.Close = func() error {
		stop()
		return nil
	}
	source.FindDangling(census)
	return source, header.ClusterId, nil
}

// sourceOf returns a source that has all but its versions.
func (c Cluster) sourceOf(ctx context.Context, h *adminpb.BackupHeader) (*backup.Source, error) {
	source, err := backup.SourceOfFull((&draft{header: h}).summary(), archive.State{Auth: h.Auth})
	if err != nil {
		return nil, err
	}
	source.Leases, source.LeaseTenants, err = c.leases(ctx, archive.State{}, nil)
	return source, err
}
