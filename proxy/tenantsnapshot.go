package proxy

import (
	"context"
	"sync"

	"github.com/hawser-kv/hawser/internal/background"
)

// tenantSnapshots saves the snapshots of a tenant's user.
type tenantSnapshots struct {
	storage Storage
	// turns lets each tenant have one snapshot at a time on a server. A file takes disk space until
	// it is read, and each one that waits to be built delays everybody's.
	turns *tenantTurns
	guard *Guard
	user  caller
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

// tenantTurns lets each tenant make one call of a kind at a time, in the order of arrival. The zero value is
// ready for use.
type tenantTurns struct {
	mu sync.Mutex
	// lines has the tenants with calls.
	lines map[uint64]*tenantLine
}

type tenantLine struct {
	turn background.Lock
	// calls includes those that wait.
	calls int
}

// count changes the number of a tenant's calls, and returns its line.
func (t *tenantTurns) count(tenant uint64, calls int) *tenantLine {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lines == nil {
		t.lines = map[uint64]*tenantLine{}
	}
	line := t.lines[tenant]
	if line == nil {
		line = &tenantLine{}
		t.lines[tenant] = line
	}
	if line.calls += calls; line.calls == 0 {
		delete(t.lines, tenant)
	}
	return line
}

// take waits for a tenant's turn. end may be called again.
func (t *tenantTurns) take(ctx context.Context, tenant uint64) (end func(), _ error) {
	release, err := t.count(tenant, 1).turn.TakeContext(ctx)
	if err != nil {
		t.count(tenant, -1)
		return nil, err
	}
	return sync.OnceFunc(func() {
		release()
		t.count(tenant, -1)
	}), nil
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
