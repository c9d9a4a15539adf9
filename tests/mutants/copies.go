package main

// copyMutants break the rules for holds and for floors in copies.
var copyMutants = []mutant{
	{
		name: "holds-wait-for-a-session", rule: "R17",
		change: "A server learns of a change of the holds only when it subscribes again.",
		edits:  []edit{{"placement/sequencer/subjects.go", "cut.Holds = ifNew(&n.told.Holds, st.Holds)", "if cut.First { cut.Holds = st.Holds }"}},
	},
	{
		name: "first-cut-lacks-holds", rule: "R17", test: &unitTest{"./tests/simulation", "TestHoldKeepsHistoryUntilItsBound"},
		change: "A server that subscribes again removes held history.",
		edits:  []edit{{"placement/sequencer/subjects.go", "cut.Holds = ifNew(&n.told.Holds, st.Holds)", "if cut.Holds = ifNew(&n.told.Holds, st.Holds); cut.First { cut.Holds = nil }"}},
	},
	{
		name: "floors-ignore-holds", rule: "R17", test: &unitTest{"./tests/simulation", "TestHoldKeepsHistoryUntilItsBound"},
		change: "A node removes history up to the floors, whatever is held.",
		edits:  []edit{{"internal/tenancy/hold_copy.go", "return LowestHold(c.state.Load())", "return LowestHold(nil)"}},
	},
	{
		name: "holds-never-end", rule: "R17", test: &unitTest{"./tests/simulation", "TestHoldKeepsHistoryUntilItsBound"},
		change: "A hold outlives its owner for ever.",
		edits:  []edit{{"internal/tenancy/hold_table.go", "if e.idle >= boundMillis {", "if false {"}},
	},
	{
		name: "stuck-owner-holds-again", rule: "R17",
		change: "An owner whose hold has ended gets the same history back.",
		edits:  []edit{{"internal/tenancy/hold_table.go", "max(revision, t.surrendered)", "revision"}},
		test:   &unitTest{"./internal/tenancy", "TestIdleOwnerKeepsItsHoldAndAStuckOneCannot"},
	},
	{
		name: "backup-forgets-floors", rule: "R17",
		change: "A restore offers a tenant history that the backup lacks.",
		edits:  []edit{{"backup/floors.go", "if ok && floor <= p.Revision {", "if ok && id == 0 && floor <= p.Revision {"}},
	},
	{
		name: "recovery-drops-writes-unasked", rule: "R17",
		change: "A recovery drops up to 1,000 changes that its survivors hold, without consent.",
		edits:  []edit{{"backup/recovery/risks.go", "return p.LostChanges > 0 &&", "return p.LostChanges > 1000 &&"}},
	},
	{
		name: "recovery-abandons-any-tail", rule: "R17",
		change: "A recovery takes every unapplied entry for one that no client saw succeed.",
		edits:  []edit{{"backup/recovery/replicas.go", "!applied && abandoned.Covers(e)", "!applied || abandoned.Covers(e)"}},
	},
	{
		name: "recovery-reads-removed-history", rule: "R17",
		change: "A recovery restores a revision below the GC threshold of a healthy range.",
		edits:  []edit{{"backup/recovery/evidence.go", "min(floor, p.resolved)", "0"}},
		test:   &unitTest{"./backup/recovery", "TestHistoryRemovedBesideAStoppedRangeNeedsConsent"},
	},
}
