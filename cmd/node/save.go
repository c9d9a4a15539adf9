package node

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/remote"
	"github.com/hawser-kv/hawser/range/shortage"
	"github.com/hawser-kv/hawser/space"
)

const (
	// saveAttempts bounds how often a save starts over because a node that sent data failed.
	saveAttempts = 3
	// leaseReaders is the number of lease queries that a save has in flight.
	leaseReaders = 64
	// scratchMarginBytes keeps scratch files clear of the reserve at which puts are refused.
	scratchMarginBytes = 64 << 20
)

var _ proxy.Snapshotter = (*Core)(nil)

// SaveSnapshot builds an etcd snapshot of the cluster. Saves take turns, so that memory stays bounded.
func (c *Core) SaveSnapshot(ctx context.Context, pause func()) (proxy.SnapshotFile, error) {
	return saveSource{core: c, local: true}.save(ctx, pause)
}

func (s saveSource) save(ctx context.Context, pause func()) (proxy.SnapshotFile, error) {
	c := s.core
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	select {
	case c.saving <- struct{}{}:
		defer func() { <-c.saving }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	space := scratch.Space{Dir: c.engine.Dir(), Reserve: space.Reserve + scratchMarginBytes, Free: c.engine.FreeBytes, BesideServer: true}
	if c.cfg.Engine.FS != vfs.Default {
		space.Dir = os.TempDir() // bbolt needs a real file.
	}
	for attempt := 1; ; attempt++ {
		source, err := s.open(ctx)
		if err != nil {
			return nil, err
		}
		file, err := backup.Save(ctx, source, space, pause)
		switch {
		case err == nil:
			return file, nil
		case errors.Is(err, scratch.ErrNoSpace), shortage.Is(err):
			return nil, status.Errorf(codes.ResourceExhausted, "hawser: cannot build the snapshot: %v", err)
		case !errors.Is(err, remote.ErrSourceLost) || attempt == saveAttempts:
			return nil, asCorrupt(err)
		}
	}
}

// openSource pins the keyspace at the current revision, calls onPin, and then reads leases and
// authentication.
func (c *Core) openSource(ctx context.Context, onPin func()) (*backup.Source, error) {
	at, pinned, err := c.Cluster.Pin(ctx, c.pinForScan)
	if err != nil {
		return nil, err
	}
	onPin()
	source := &backup.Source{Revision: at.Revision, Compacted: at.Compacted, Versions: pinned}
	if source.Auth, err = c.currentAuth(ctx); err == nil {
		source.Leases, err = c.leaseTTLs(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, source.Versions.Close())
	}
	return source, nil
}

// currentAuth returns a state of authentication that has every change acknowledged before the call.
func (c *Core) currentAuth(ctx context.Context) (*auth.State, error) {
	newest, err := c.Router.ChangeAuth(ctx, "", nil)
	if err != nil {
		return nil, err
	}
	for {
		v := c.Auth.View()
		if v.Revision() > newest.AuthRevision || v.Revision() == newest.AuthRevision && (v.Enabled() || !newest.Enabled) {
			return v.State, nil
		}
		select {
		case <-c.Auth.Changed(v):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// leaseTTLs returns the granted TTL of every lease.
func (c *Core) leaseTTLs(ctx context.Context) (map[int64]int64, error) {
	leasing := c.Router.Leasing()
	ids, err := leasing.List(ctx)
	if err != nil {
		return nil, err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	ttls := make([]int64, len(ids))
	var next atomic.Int64
	var readers sync.WaitGroup
	for range min(leaseReaders, len(ids)) {
		readers.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(ids)) && ctx.Err() == nil; i = next.Add(1) - 1 {
				lease, err := leasing.Get(ctx, 0, ids[i], false)
				if err != nil && !errors.Is(err, mvcc.ErrLeaseNotFound) {
					fail(err)
				}
				ttls[i] = lease.Granted
			}
		})
	}
	readers.Wait()
	leases := make(map[int64]int64, len(ids))
	for i, id := range ids {
		if ttls[i] > 0 {
			leases[id] = ttls[i]
		}
	}
	return leases, context.Cause(ctx)
}
