package auth

import (
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// errImporting is what a tenant's users get while it is closed (R18).
var errImporting = conflict("the tenant is closed until its import ends")

// stepImport applies a step of an import to a copy of a tenant.
func stepImport(t *placementpb.Tenant, c *placementpb.TenantChange) error {
	named, begins := c.Tenant.Import, c.Action == placementpb.TenantChange_ACTION_BEGIN_IMPORT
	switch {
	case t.Removing:
		return conflict("tenant %q is being removed", t.Name)
	case begins && c.NextAttempt == 0:
		return invalid("an import needs an attempt")
	case begins && (named == nil || c.NextAttempt == t.Import.GetAttempt()): // a first step, or a repeat
	case t.Import == nil:
		return conflict("tenant %q has no open import", t.Name)
	case named.GetAttempt() != t.Import.Attempt && !(begins && named.Attempt == 0):
		return conflict("another command has taken over the import of tenant %q", t.Name)
	}
	switch c.Action {
	case placementpb.TenantChange_ACTION_BEGIN_IMPORT:
		t.Import = &placementpb.TenantImport{Attempt: c.NextAttempt, Loading: t.Import.GetLoading()}
		if len(t.LeaseSecret) == 0 {
			t.LeaseSecret = c.Tenant.LeaseSecret
		}
	case placementpb.TenantChange_ACTION_LOAD_IMPORT:
		if c.SourceRevision < 0 || c.SourceRevision > importmark.MaxNumber {
			return invalid("an import cannot raise the cluster's revision above %d", int64(importmark.MaxNumber))
		}
		t.Import.Loading, t.ImportCeiling = true, max(t.ImportCeiling, c.SourceRevision)
		t.SourceRevisions, t.Cutover = c.Tenant.SourceRevisions, nil
	default:
		if t.Import.Loading {
			t.Created = c.Tenant.Created
		}
		if t.Import.Loading && t.SourceRevisions {
			t.Cutover = c.Tenant.Cutover
			if !tenancy.ValidCutover(t) {
				return invalid("the import's cutover is too large, or has other revisions than its source")
			}
		}
		t.Import = nil
	}
	return checkTenant(t)
}
