package tenantmove

import (
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file keeps the import's ceiling, and so the cluster's revision, above the source's revisions.

const (
	// headroom is how far a ceiling is set above the source. It is small, because the cluster's jump uses up the
	// bump of a later restore.
	headroom = 10_000
	// fixedHeadroom takes its place if the tenant gives its keys new mod revisions. These must be above all that
	// the source will ever have, so the ceiling cannot follow it.
	fixedHeadroom = 1_000_000_000
)

func jumped(revision, ceiling int64) error {
	return unfit("the source has jumped to revision %d, past the %d that this cluster has set aside for it", revision, ceiling)
}

// cover raises the ceiling if a revision of the source's stream is above it.
func (c *tenantWriter) cover(t *background.Task, revision int64) error {
	return c.permitted(t, func(closed *placementpb.Tenant, _ uint64) error {
		switch {
		case revision <= closed.ImportCeiling:
			return nil
		case !closed.SourceRevisions || c.jumps(closed, revision) || revision > importmark.MaxNumber:
			return jumped(revision, closed.ImportCeiling)
		}
		return c.raiseCeiling(t, closed, revision, true)
	})
}

// jumps reports whether a revision of the source would make the cluster's jump by more than tenancy.MaxCutoverJump.
func (c *tenantWriter) jumps(closed *placementpb.Tenant, revision int64) bool {
	return revision-max(closed.ImportCeiling, c.move.Router.LocalRevision()) > tenancy.MaxCutoverJump
}

// raiseCeiling marks the import as loading, with a ceiling above a revision of the source.
func (c *tenantWriter) raiseCeiling(t *background.Task, closed *placementpb.Tenant, revision int64, keepsRevisions bool) error {
	ceiling := revision + fixedHeadroom
	if keepsRevisions { // The revisions that the cluster has passed anyway save later steps.
		ceiling = max(revision+headroom, c.move.Router.LocalRevision()-2)
	}
	return c.step(t, closed, &placementpb.TenantChange{
		Action: placementpb.TenantChange_ACTION_LOAD_IMPORT, SourceRevision: min(ceiling, importmark.MaxNumber),
		Tenant: &placementpb.Tenant{SourceRevisions: keepsRevisions},
	})
}
