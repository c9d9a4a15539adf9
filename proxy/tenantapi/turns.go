package tenantapi

import (
	"context"
	"sync"

	"github.com/hawser-kv/hawser/internal/background"
)

// turns lets each tenant make one call of a kind at a time, in the order of arrival. The zero value is
// ready for use.
type turns struct {
	mu sync.Mutex
	// lines has the tenants with calls.
	lines map[uint64]*line
}

type line struct {
	turn background.Lock
	// calls includes those that wait.
	calls int
}

// count changes the number of a tenant's calls, and returns its line.
func (t *turns) count(tenant uint64, calls int) *line {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lines == nil {
		t.lines = map[uint64]*line{}
	}
	l := t.lines[tenant]
	if l == nil {
		l = &line{}
		t.lines[tenant] = l
	}
	l.calls += calls
	if l.calls == 0 {
		delete(t.lines, tenant)
	}
	return l
}

// take waits for a tenant's turn. The caller calls end once.
func (t *turns) take(ctx context.Context, tenant uint64) (end func(), _ error) {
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
