package preflight

// checkConsent reports a tenant that refuses a fence. It can be followed all the same (R20).
func (r *report) checkConsent() {
	if obstacle := r.Source.Status.GetFenceObstacle(); obstacle != "" {
		r.add(warning, "move-not-allowed", "a promotion would fail: "+obstacle, "")
	}
}

// checkTenantSource says what a cluster lacks that replaces a tenant.
func (r *report) checkTenantSource() {
	const remedy = `Before "hawser follow start", add the clients' users here and enable authentication. A user that compacts needs the role root.`
	if r.Cluster.AuthEnabled {
		r.add(note, "users-not-copied", "the source is a tenant, so this cluster keeps its own users, and checks its clients against them", "")
	} else {
		r.add(warning, "users-not-copied", "the source is a tenant, whose users are not copied, and this cluster has authentication off", remedy)
	}
	if !r.Cluster.AutoCompaction {
		r.add(warning, "auto-compaction", "the tenant's retention compacts it, and this server does not compact by itself: history may grow "+
			"without end after the promotion", "Give every member --auto-compaction-retention, unless a client compacts.")
	}
}
