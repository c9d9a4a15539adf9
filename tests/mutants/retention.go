package main

// retentionMutants break the rules for the age and the size of a tenant's history.
var retentionMutants = []mutant{
	{
		name: "retention-passes-last-change", rule: "R15",
		change: "Retention compacts an idle tenant at the cluster's revision.",
		edits:  []edit{{"placement/retention/task.go", "Revision: c.LastChange})", "Revision: due[i].Revision})"}},
	},
	{
		name: "auto-compaction-passes-last-change", rule: "R15",
		change: "Beside tenants, auto-compaction compacts the idle keys outside them at the cluster's revision.",
		edits:  []edit{{"cmd/node/autocompact.go", "f.tenants().Len() > 0 {", "false {"}},
		test:   &unitTest{"./tests/simulation", "TestRetentionStopsAtEachTenantsLastChange"},
	},
	{
		name: "span-deletion-is-no-change", rule: "R15",
		change: "Retention never reaches a tenant's last change if that deleted a span.",
		edits:  []edit{{"range/stats/sizes.go", "b.latest = max(b.latest, revision)", "b.latest = max(b.latest, 0)"}},
		test:   &unitTest{"./range/stats", "TestHistoryOfTenantsEqualsTheModel"},
	},
	{
		name: "stored-sizes-skip-compacted-events", rule: "R15",
		change: "A start trusts stored sizes although a compaction has removed the events that followed them.",
		edits:  []edit{{"range/stats/restore.go", "thresholds.Hides(r.from, b.start, end)", "thresholds.Hides(math.MaxInt64, b.start, end)"}},
		test:   &unitTest{"./range/stats", "TestAStartScansOnlyWhatItsCheckpointLacks"},
	},
	{
		name: "ages-are-not-inherited", rule: "R15",
		change: "A new sequencer's node knows only the times that it has seen itself.",
		edits:  []edit{{"placement/retention/task.go", "= marks, t.Now()", "= marks[:0], t.Now()"}},
		test:   &unitTest{"./tests/simulation", "TestRetentionSurvivesRestarts"},
	},
	{
		name: "retention-trusts-any-date", rule: "R15",
		change: "A node whose clock is years ahead compacts history at once when it takes the sequencer.",
		edits:  []edit{{"placement/retention/ages.go", "gap, longest = min(gap, longest), max(gap, longest)", "believed += gap + longest"}},
		test:   &unitTest{"./placement/retention", "TestOneJumpOfTheDateMakesNoRevisionOlder"},
	},
	{
		name: "compacted-history-counts", rule: "R15",
		change: "A tenant is refused for history that it has compacted, while a lost range keeps it.",
		edits:  []edit{{"internal/usage/survey.go", "max(floors.Of(s.Tenant), answer.GetCompacted(), 0)", "max(min(floors.Of(s.Tenant), 0), 0)"}},
		test:   &unitTest{"./tests/simulation", "TestHistoryQuotaHitsOnlyItsTenant"},
	},
	{
		name: "history-quota-compacts-a-neighbour", rule: "R15",
		change: "A tenant above its history quota has the next tenant compacted.",
		edits:  []edit{{"internal/usage/quotas.go", "Tenant: tenant.Id, Revision", "Tenant: tenant.Id + 1, Revision"}},
		test:   &unitTest{"./tests/simulation", "TestHistoryQuotaHitsOnlyItsTenant"},
	},
}
