package proxy

import (
	"context"
	"sync"
)

// TenantSnapshotter is a Storage that serves the Snapshot stream to the users of tenants.
type TenantSnapshotter interface {
	// SaveTenantSnapshot is SaveSnapshot for the keys and leases of one tenant, as it sees them.
	SaveTenantSnapshot(ctx context.Context, tenant uint64, pause func()) (SnapshotFile, error)
}

// tenantSnapshots is the Snapshotter of a tenant's user.
type tenantSnapshots struct {
	storage TenantSnapshotter
	turns   *snapshotTurns
	guard   *Guard
	user    caller
}

// SaveSnapshot fails if the user has left meanwhile, because the file may have later writes.
func (s tenantSnapshots) SaveSnapshot(ctx context.Context, pause func()) (SnapshotFile, error) {
	end, err := s.turns.take(ctx, s.user.space.ID())
	if err != nil {
		return nil, err
	}
	file, err := s.storage.SaveTenantSnapshot(ctx, s.user.space.ID(), pause)
	if err == nil && s.guard.moved(&s.user) {
		_ = file.Close() // it is temporary
		err = errLeftTenant
	}
	if err != nil {
		end()
		return nil, err
	}
	return fileInTurn{file, end}, nil
}

// snapshotTurns lets each tenant have one snapshot at a time on a server. A file takes disk space until
// it is read, and each one that waits to be built delays everybody's.
type snapshotTurns = tenantTurns

// tenantTurns lets each tenant make one call of a kind at a time. The zero value is ready for use.
type tenantTurns struct {
	// held maps a tenant's id to a channel that is closed at the end of the turn.
	held sync.Map
}

// take waits for a tenant's turn.
func (t *tenantTurns) take(ctx context.Context, tenant uint64) (end func(), _ error) {
	mine := make(chan struct{})
	for {
		other, taken := t.held.LoadOrStore(tenant, mine)
		if !taken {
			return sync.OnceFunc(func() { t.held.Delete(tenant); close(mine) }), nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// fileInTurn is a file that holds its tenant's turn.
type fileInTurn struct {
	SnapshotFile
	end func()
}

// Close frees the file and ends the turn.
func (f fileInTurn) Close() error {
	defer f.end()
	return f.SnapshotFile.Close()
}
