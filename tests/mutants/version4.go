package main

// version4Mutants break the rules that came with cluster version 4. Those down to probe-ignores-log
// were written without reading the simulation.
var version4Mutants = []mutant{
	{
		name: "scope-counts-unconfirmed", rule: "R6",
		change: "A node goes by a scope as soon as it asks for it.",
		edits: []edit{{"proxy/watch/scope.go", "slices.Sort(ids)",
			"slices.Sort(ids); f.mu.Lock(); f.rescopeLocked(&placementpb.Cut{Scope: &placementpb.CutScope{Partial: true, Ranges: ids}}); f.mu.Unlock()"}},
	},
	{
		name: "split-comes-in-partial-cut", rule: "R6",
		change: "A change of the directory brings no whole cut.",
		edits:  []edit{{"placement/sequencer/cutscope.go", " || n.cut < c.urgent", ""}},
	},
	{
		name: "buffer-passes-unscoped-range", rule: "R6",
		change: "The event buffer follows partial cuts while a watched range is not yet in the scope.",
		edits:  []edit{{"proxy/watch/scope.go", "if f.mu.scope.lacking {", "if false {"}},
	},
	{
		name: "whole-cut-wakes-nobody", rule: "R6",
		change: "Watchers that wait for a whole cut keep waiting after it has come.",
		edits:  []edit{{"proxy/watch/view.go", "v.unscoped.releaseAll(release)", ""}},
		test:   &unitTest{"./proxy/watch", "TestWholeCutReleasesAnEventOutsideTheScope"},
	},
	{
		name: "unscoped-replica-is-current", rule: "R6",
		change: "A serializable read outside the scope takes a replica that satisfies the last whole cut as complete up to the newest cut.",
		edits:  []edit{{"proxy/watch/demand.go", "max(resolved, f.mu.horizon.of(x.start, x.end))", "max(resolved, f.mu.horizon.revision)"}},
	},
	{
		name: "waiting-keep-alive-finds-nothing", rule: "R8",
		change: "A keep-alive that has waited a second for a revoke is told that the lease is gone.",
		edits:  []edit{{"placement/sequencer/renewals.go", "REFUSAL_REASON_LEASE_CLOSED", "REFUSAL_REASON_LEASE_NOT_FOUND"}},
	},
	{
		name: "old-change-follows-snapshot", rule: "R12",
		change: "A replica applies a waiting configuration change on top of a later snapshot's configuration.",
		edits:  []edit{{"range/raftgroup/apply.go", "usable := entries\n\t\tif g.restoring != nil {", "usable := entries\n\t\tif false {"}},
		test:   &unitTest{"./range/raftgroup", "TestWaitingChangeIsNotAppliedOverASnapshot"},
	},
	{
		name: "tenant-keeps-auth-revision", rule: "R15",
		change: "A change of a tenant does not raise the auth revision.",
		edits:  []edit{{"placement/auth/tenants.go", "n, rows := s.next(), Rows{}", "n, rows := s.clone(), Rows{}"}},
	},
	{
		name: "tenant-encloses-another", rule: "R15",
		change: "A new tenant's prefix may enclose that of another.",
		edits:  []edit{{"proto/placementpb/tenant.go", "case len(others) > 0:", "case len(others) > 0 && bytes.HasPrefix(t.Prefix, others[0].Prefix):"}},
	},
	{
		name: "tenant-inherits-history", rule: "R15",
		change: "A tenant's created revision is the compacted revision instead of R.",
		edits:  []edit{{"placement/sequencer/tenants.go", "LastTenant()+1, a.bound.revision()", "LastTenant()+1, max(a.proposed.Compacted, 1)"}},
	},
	{
		name: "tenant-inherits-lease", rule: "R15",
		change: "A new tenant gets the next block of lease ids even if a lease lives in it.",
		edits:  []edit{{"placement/sequencer/tenants.go", "id >= c.Tenant.Id", "id > c.Tenant.Id"}},
	},
	{
		name: "floors-are-not-stored", rule: "R15",
		change: "A meta replica keeps the floors only in memory.",
		edits:  []edit{{"placement/meta/floors.go", "e.set(rowKey(floorRow, r.Tenant), r)", "_ = r"}},
	},
	{
		name: "floor-of-first-key", rule: "R15",
		change: "A read or a watcher is checked only against the floor of its first key.",
		edits:  []edit{{"placement/retention/floors.go", "OfSpan(tenants, start, end)", "OfSpan(tenants, start, append(start[:len(start):len(start)], 0))"}},
	},
	{
		name: "floor-cut-is-deferred", rule: "R15",
		change: "The cut with a tenant's compaction may be deferred or left out, like one with only R and m.",
		edits: []edit{
			{"placement/sequencer/tenants.go", "c.changes.publish()", "urgent := c.changes.urgent; c.changes.publish(); if cmd.Compacted == nil { c.changes.urgent = urgent }"},
			{"placement/sequencer/subjects.go", "if !cut.First && n.cut >= s.changes.urgent {", "if false {"},
		},
	},
	{
		name: "probe-ignores-log", rule: "promise 3",
		change: "A leader that cannot commit gives a probe its latch, so servers take the range as available.",
		edits:  []edit{{"range/replica/latches.go", "len(q.accesses) == 0 || ", ""}},
	},
	{
		name: "tenant-id-is-reused", rule: "R15",
		change: "The id of a removed tenant is free again, and with it its floor and its block of lease ids.",
		edits: []edit{{"placement/auth/tenants.go", "n.tenants, rows.Dropped = placementpb.NewTenantSet(all), &placementpb.AuthSnapshot{Tenants: []*placementpb.Tenant{old}}",
			"n.tenants, rows.Dropped = placementpb.NewTenantSet(all), &placementpb.AuthSnapshot{Tenants: []*placementpb.Tenant{old}}; n.lastTenant = 0; " +
				"for _, o := range all { n.lastTenant = max(n.lastTenant, o.Id) }; rows.Header = n.header()"}},
	},
}
