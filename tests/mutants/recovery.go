package main

// recoveryMutants break the recovery of a range.
var recoveryMutants = []mutant{
	{
		name: "recovery-trusts-survivor", rule: "R21", required: true,
		change: "A recovery takes the surviving replica for complete, and names no loss.",
		edits:  []edit{{"proxy/rangerecovery/plan.go", "v.ranges, v.nodeID, v.resolved", "v.ranges, v.nodeID, max(v.resolved, x.Last)"}, {"range/host/founding.go", " || m.Resolved < f.order.Recovery.Kept {", " {"}},
	},
	{
		name: "recovery-names-one-revision-less", rule: "R21",
		change: "A recovery from a backup does not name the revision after it.",
		edits:  []edit{{"proxy/rangerecovery/plan.go", "kept = what.BackupRevision", "kept = what.BackupRevision + 1"}},
	},
	{
		name: "recovery-keeps-watchers", rule: "R21",
		change: "The watchers of a recovered range go on.",
		edits:  []edit{{"proxy/watch/recoveries.go", "w.first < floor {", "false && w.first < floor {"}},
	},
	{
		name: "successor-meets-lost-events", rule: "R21",
		change: "A node keeps the index rows of lost changes, by which a compaction then removes versions that came back.",
		edits:  []edit{{"range/host/sweeper.go", "if lost == nil {", "if true || lost == nil {"}},
	},
}
