package proxy

import (
	"context"
	"sync"

	"github.com/hawser-kv/hawser/internal/background"
)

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

// take waits for a tenant's turn. The caller calls end once.
func (t *tenantTurns) take(ctx context.Context, tenant uint64) (end func(), _ error) {
	release, err := t.count(tenant, 1).turn.TakeContext(ctx)
	if err != nil {
		t.count(tenant, -1)
		return nil, err
	}
	return func() {
		release()
		t.count(tenant, -1)
	}, nil
}
