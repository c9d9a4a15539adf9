package main

// tenantMutants break the rules for tenants and for access to copies.
var tenantMutants = []mutant{
	{
		name: "root-compacts-tenants", rule: "R15",
		change: "A compaction that names no tenant is the whole cluster's, although there are tenants.",
		edits:  []edit{{"placement/sequencer/compaction.go", "if c.movesFloors(r) {", "if r.Tenant != 0 || r.Retention != nil {"}},
	},
	{
		name: "cluster-passes-floor", rule: "R15",
		change: "The cluster's compacted revision follows the floor of the keys outside, whatever those of the tenants.",
		edits: []edit{
			{"placement/sequencer/tenants.go", "c.proposed.Floors().Lowest(tenants)", "c.proposed.Floors().Of(nil)"},
			{"placement/meta/floors.go", "passed = passed || passes(t)", "_ = t"},
		},
	},
	{
		name: "cluster-never-follows-floors", rule: "R15",
		change: "While there are tenants, the cluster's compacted revision stays where it is.",
		edits:  []edit{{"placement/sequencer/tenants.go", "if r.Retention != nil || tenants.Len() == 0 {", "if tenants.Len() == 0 {"}},
	},
	{
		name: "first-cut-lacks-floors", rule: "R15",
		change: "A server that subscribes again forgets the tenants' compactions.",
		edits:  []edit{{"placement/sequencer/subjects.go", "append(st.Floors().List(), ", "append([]*placementpb.Floor(nil), "}},
	},
	{
		name: "floors-wait-for-a-session", rule: "R15",
		change: "A server learns of a tenant's compaction only when it subscribes again.",
		edits:  []edit{{"placement/sequencer/subjects.go", "cut.Floors = s.changes.floors.after(n.cut)", ""}},
	},
	{
		name: "lease-block-is-open", rule: "R15",
		change: "Anybody is granted a lease with a tenant's id.",
		edits:  []edit{{"placement/sequencer/leaseowners.go", "!users.MayGrant(q.User, q.Lease)", "false"}},
	},
	{
		name: "wide-leases-are-open", rule: "R15",
		change: "Anybody is granted a lease that records a tenant.",
		edits:  []edit{{"placement/sequencer/leaseowners.go", " || !grantsFor(users, q.User, t)", ""}},
	},
	{
		name: "failover-forgets-lease-tenants", rule: "R15",
		change: "A new sequencer does not load the tenants that leases record.",
		edits:  []edit{{"placement/sequencer/leasing.go", "(id, l.Owner, l.Tenant)", "(id, l.Owner, 0)"}},
	},
	{
		name: "lease-secret-is-replaced", rule: "R15",
		change: "A second request for a tenant's lease secret draws another.",
		edits:  []edit{{"placement/auth/tenants.go", "if len(old.LeaseSecret) > 0 {", "if false {"}},
	},
	{
		name: "personal-permit-outlives-its-user", rule: "R9",
		change: "A personal permit holds after a change of its user.",
		edits:  []edit{{"internal/access/permit.go", "max(h.since, h.changed[subject])", "h.since"}},
	},
	{
		name: "personal-permit-outlives-its-role", rule: "R9",
		change: "A personal permit holds after a change of a role that its user has.",
		edits:  []edit{{"placement/sequencer/auth.go", "return u.Tenant == 0 && old.HasRole(u, role)", "return false"}},
	},
	{
		name: "grant-checks-one-permit", rule: "R9",
		change: "Of the writes in a grant request, only the first has its permit checked.",
		edits:  []edit{{"placement/sequencer/auth.go", "return !a.permits(p) })", "return false })"}},
		test:   &unitTest{"./placement/sequencer", "TestWhichChangesMakeAPersonalPermitStale"},
	},
	{
		name: "jwt-outlives-its-password", rule: "R15",
		change: "While there are tenants, a change of a user leaves its JWTs good.",
		edits:  []edit{{"placement/auth/tokens.go", "p != nil && revision >= p.user.changed", "p != nil"}},
		test:   &unitTest{"./tests/integration", "TestJWTOutlivesTheChangesOfNeighbours"},
	},
	{
		name: "reader-is-granted-leases", rule: "R15",
		change: "The sequencer grants a tenant's leases to its read-only users.",
		edits:  []edit{{"placement/auth/tenants.go", "u.Tenant == owner.Id && !u.ReadOnly", "u.Tenant == owner.Id"}},
		test:   &unitTest{"./tests/integration", "TestReadOnlyUserChangesNothingOfItsTenant"},
	},
	{
		name: "import-keeps-low-revisions", rule: "R18",
		change: "An import does not raise the revision above its source's.",
		edits:  []edit{{"placement/sequencer/imports.go", "b.next += count", "b.next += 0"}},
		test:   &unitTest{"./tests/simulation", "TestImportSurvivesFailovers"},
	},
	{
		name: "import-keeps-its-history", rule: "R18",
		change: "A tenant can read and watch the revisions of its import.",
		edits:  []edit{{"placement/auth/imports.go", "if t.Import.Loading {", "if false {"}},
		test:   &unitTest{"./tests/simulation", "TestImportSurvivesFailovers"},
	},
	{
		name: "imported-leases-expire", rule: "R18",
		change: "Leases expire while their tenant is closed.",
		edits:  []edit{{"placement/sequencer/departures.go", "o.loading(id) || ", ""}},
		test:   &unitTest{"./tests/simulation", "TestImportSurvivesFailovers"},
	},
	{
		name: "import-shortens-leases", rule: "R18",
		change: "The end of an import does not renew its leases.",
		edits:  []edit{{"placement/sequencer/departures.go", "!l.Expired() && g.table.Renew(l)", "fence && g.table.Renew(l)"}},
		test:   &unitTest{"./tests/simulation", "TestImportSurvivesFailovers"},
	},
	{
		name: "import-clears-early-writes", rule: "R18",
		change: "An import clears a tenant that it has not found empty.",
		edits:  []edit{{"proxy/admin/tenantimport.go", "t.Import.GetLoading() && ", "t.Import != nil && "}},
		test:   &unitTest{"./tests/e2e/backup", "TestTenantImportKeepsWhatItHasNotWritten"},
	},
	{
		name: "recovery-trusts-new-users", rule: "R16",
		change: "A recovery gives a user the keys of a range that stopped before the grant.",
		edits:  []edit{{"backup/recovery/access.go", " || g.Since > max(a.complete, v.Revision)", ""}},
	},
	{
		name: "grants-are-backdated", rule: "R16",
		change: "Every grant counts as made at the first revision.",
		edits:  []edit{{"placement/sequencer/authchanges.go", "At: a.bound.revision()}", "At: 1}"}},
	},
	{
		name: "keys-overtake-users", rule: "R16",
		change: "A follower applies keys without asking whether the users have changed.",
		edits:  []edit{{"follow/access.go", "if len(events) == 0 {", "if true {"}},
	},
	{
		name: "copied-users-keep-no-date", rule: "R16",
		change: "A follower does not date the grants in a snapshot.",
		edits:  []edit{{"follow/access.go", "users.DatedAfter(c.Users(), from.At)", "users"}},
	},
	{
		name: "promotion-trusts-new-users", rule: "R16",
		change: "A forced promotion accepts users that are newer than the keys.",
		edits:  []edit{{"follow/access.go", "case g.Since > revision:", "case false:"}},
	},
}
