package tenantapi

import (
	"context"
	"slices"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proxy"
)

// Count counts a tenant's call of the KV service.
func (g *Gates) Count(ctx context.Context, k proxy.KeyCall) proxy.KeyOutcome {
	g.metrics.count(k.Caller.Space.ID())
	return k.Next(ctx)
}

// CheckImport rejects an import from a future revision (R18). It needs the stored request.
func (g *Gates) CheckImport(ctx context.Context, k proxy.KeyCall) proxy.KeyOutcome {
	if importsAhead(k.Stored.Import, g.Router) {
		return proxy.KeyOutcome{Err: mvcc.ErrFutureRev}
	}
	return k.Next(ctx)
}

// importsAhead reports whether an import names a revision that the cluster has not reached. A standby that
// was promoted by force may have a tenant's ceiling without its jump.
func importsAhead(imported *importmark.Import, cluster interface{ LocalRevision() int64 }) bool {
	return imported != nil && slices.ContainsFunc(imported.Puts, func(n importmark.Numbers) bool {
		return max(n.CreateRevision, n.SourceRevision) > cluster.LocalRevision()
	})
}

// StreamAfterCreation keeps a tenant's RangeStream from reading a state before the tenant's creation, by changing the
// stored request. The result cannot be checked, because its revision comes only with the last chunk.
func (g *Gates) StreamAfterCreation(ctx context.Context, k proxy.KeyCall) proxy.KeyOutcome {
	t := k.Caller.Space.Tenant()
	if t == nil {
		return k.Next(ctx)
	}
	if !g.standby.IsPrimary() && g.Router.LocalRevision() < t.Created {
		return proxy.KeyOutcome{Err: tenancy.ErrBehind}
	}
	k.Stored.Range.Serializable = false
	return k.Next(ctx)
}
