package sequencer

import "github.com/hawser-kv/hawser/proto/placementpb"

// This file has the sequencer's part in a tenant's import (R18).

func isImportStep(c *placementpb.TenantChange) bool {
	switch c.GetAction() {
	case placementpb.TenantChange_ACTION_BEGIN_IMPORT, placementpb.TenantChange_ACTION_LOAD_IMPORT, placementpb.TenantChange_ACTION_END_IMPORT:
		return c.Tenant != nil
	}
	return false
}

// passSource skips revisions for a valid change that starts a load, until R is above the one from which a watcher
// of the source would resume. If the bound does not cover that, it proposes one and reports false.
func (b *bound) passSource(c *placementpb.TenantChange, proposals *proposals) bool {
	count := c.GetSourceRevision() + 2 - b.revision()
	if c.GetAction() != placementpb.TenantChange_ACTION_LOAD_IMPORT || count <= 0 {
		return true
	}
	if !b.covers(count) {
		proposals.raise(b.exhausted(count + b.step))
		return false
	}
	b.next += count
	return true
}

// loading reports whether a lease is part of an import, so that nobody can renew it yet.
func (o *leaseOwners) loading(id int64) bool {
	return o.proposed.Auth().Tenants().ByID(o.tenantOf(id)).GetImport().GetLoading()
}
