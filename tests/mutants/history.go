package main

// historyMutants break the removal of history by span.
var historyMutants = []mutant{
	{
		name: "threshold-passes-own-range", rule: "R9", test: &unitTest{"./tests/simulation", "TestLaggingReplicaKeepsOnlyItsOwnHistory"},
		change: "A node removes history as far as any feed has come, although its replica lags.",
		edits: []edit{{"proxy/watch/frontier.go", "x != nil && x.span().Equal(span) && resolved >= x.m {",
			"x != nil && x.span().Equal(span) {"}},
	},
	{
		name: "lost-range-holds-all-garbage", rule: "R9", test: &unitTest{"./tests/simulation", "TestLaggingReplicaKeepsOnlyItsOwnHistory"},
		change: "All keys of a node wait for its least complete replica.",
		edits:  []edit{{"range/integrity/compactions.go", "Unlock()\n\treturn mvcc.MinThresholds(bounds...)", "Unlock()\n\treturn mvcc.UniformThresholds(mvcc.MinThresholds(bounds...).Lowest(nil, nil))"}},
	},
	{
		name: "scan-ignores-threshold", rule: "R9",
		change: "A scan below its span's GC threshold is answered.",
		edits:  []edit{{"mvcc/stateview.go", "if b.thresholds.Hides(n.rev, start, end) {", "if false {"}},
	},
	{
		name: "scan-trusts-folded-counts", rule: "R9", test: &unitTest{"./mvcc", "TestAPinnedListOutlivesTheCompactionOfItsSpan"},
		change: "A list skips runs by counts that a later compaction of its span has folded.",
		edits:  []edit{{"mvcc/counts/parts.go", "!at.Thresholds.Hides(at.Revision, s.start, s.end) &&", ""}},
	},
	{
		name: "pass-starts-at-the-highest", rule: "R9",
		change: "A pass reads the index only from where the most advanced of some adjacent spans has stopped.",
		edits:  []edit{{"mvcc/compaction_pass.go", "done.Lowest(s.Start, s.End), s.Revision}", "min(done.Highest(nil, nil), s.Revision), s.Revision}"}},
	},
	{
		name: "snapshot-takes-highest-floor", rule: "R15", test: &unitTest{"./tests/simulation", "TestSnapshotCarriesEachTenantsThreshold"},
		change: "A range's snapshot compacts all its tenants at the highest GC threshold.",
		edits:  []edit{{"range/snapshot/source.go", "h := s.header; s.floors", "h := s.header; false && s.floors"}},
	},
	{
		name: "floors-remove-nothing", rule: "R15",
		change: "A tenant's compaction only hides its history.",
		edits:  []edit{{"cmd/node/floors.go", "return f.Floors.ByKey(f.tenants)", "return mvcc.MinThresholds(mvcc.Thresholds{}, f.Floors.ByKey(f.tenants))"}},
	},
	{
		name: "outside-floor-removes-tenants", rule: "R15",
		change: "The floor of the keys outside also removes the tenants' history.",
		edits:  []edit{{"internal/tenancy/floors.go", "max(floors.Of(t), 0)}", "max(floors.Of(t), floors.Of(nil), 0)}"}},
	},
	{
		name: "first-cut-lacks-former-floors", rule: "R15",
		change: "A server that subscribes again forgets the floors of removed tenants.",
		edits:  []edit{{"placement/sequencer/subjects.go", "st.FormerFloors...)", "st.FormerFloors[:0]...)"}},
		test:   &unitTest{"./tests/integration", "TestARemovedTenantLeavesNoHistory"},
	},
}
