package follow

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

func TestOpenMovesFitTheMemoryLimit(t *testing.T) {
	const allowed = 10
	r := newRig(t)
	etcd := r.etcd(processes.Options{})
	a := r.arrival(1, nil, func(c *config.Config) { c.MemoryLimitBytes = 256 << 20 })
	start := func(i int) error {
		_, err := a.admin.StartMove(r.ctx, &adminpb.MoveRequest{Name: fmt.Sprint("t", i), Start: &adminpb.StartFollowingRequest{Source: etcd.settings()}})
		return err
	}
	for i := range allowed + 1 {
		r.must(adminpb.NewTenantsClient(a.root.ActiveConnection()).CreateTenant(r.ctx, &adminpb.CreateTenantRequest{
			Name: fmt.Sprint("t", i), Prefix: fmt.Appendf(nil, "t%d/", i),
		}))
	}
	for i := range allowed {
		r.must(nil, start(i))
	}
	if err := start(allowed); err == nil || !strings.Contains(err.Error(), "--memory-limit-bytes") {
		t.Fatalf("one move too many: %v", err)
	}
	r.must(nil, start(0)) // An open move can change its settings.
	r.must(a.admin.StopMove(r.ctx, &adminpb.MoveRequest{Name: "t0"}))
	r.must(nil, start(allowed))
}
