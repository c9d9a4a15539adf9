package main

// repairRule is that a cluster with a quorum keeps serving, and repairs its replicas and votes by itself.
const repairRule = "repairs"

// memberMutants mishandle members that half work, or that are lost.
var memberMutants = []mutant{
	{
		name: "one-rival-ends-a-member", rule: repairRule,
		change: "A member of a working quorum exits when one peer has bootstrapped a second cluster.",
		edits:  []edit{{"placement/membership/admission.go", "a.NoQuorumWithout(rivals)", "len(rivals) > 0"}},
	},
	{
		name: "repair-waits-for-unfit-member", rule: repairRule,
		change: "A move to a member that takes no replica is never given up.",
		edits:  []edit{{"placement/control/fitness.go", "m.Unfit = now < f.until || f.behind.length(now) > 0", ""}},
	},
	{
		name: "stalled-disk-counts-as-up", rule: repairRule,
		change: "A member whose syncs never return keeps its replicas and its vote.",
		edits:  []edit{{"placement/control/fitness.go", "m.Heard, m.Down, m.Unfit = false, true, true", "m.Unfit = true"}},
	},
	{
		name: "move-has-four-plain-voters", rule: "R12",
		change: "A move promotes its new replica without a joint configuration.",
		edits:  []edit{{"placement/planner/steps.go", "change.Joint = l.joint && ", "change.Joint = false && "}},
	},
	{
		name: "move-ignores-zones", rule: "R12",
		change: "A replica moves to another's zone without anybody's consent.",
		edits:  []edit{{"internal/survival/survival.go", "f.Nodes < other.Nodes || f.Zones < other.Zones", "f.Nodes < other.Nodes"}},
	},
	{
		name: "votes-stay-with-the-dead", rule: repairRule,
		change: "Lost members keep their meta votes unless five others are up.",
		edits: []edit{
			{"placement/planner/metavoters.go", "case m.Role != roleVoter:", "case m.Role != roleVoter, m.Lost && up < placementpb.MaxMetaVoters:"},
			{"placement/planner/metavoters.go", "seated := 0", "seated, up := 0, 0"},
			{"placement/planner/metavoters.go", "seated += count(fillsSeat(m, group))", "seated, up = seated+count(fillsSeat(m, group)), up+count(!m.Down)"},
		},
	},
}
