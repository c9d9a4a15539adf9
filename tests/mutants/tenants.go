package main

// tenantMutants break the rule for tenants.
var tenantMutants = []mutant{
	{
		name: "root-compacts-tenants", rule: "R15",
		change: "A compaction that names no tenant is the whole cluster's, although there are tenants.",
		edits:  []edit{{"placement/sequencer/compaction.go", "if s.movesFloors(c) {", "if c.Tenant != 0 || c.Retention != nil {"}},
	},
	{
		name: "cluster-passes-floor", rule: "R15",
		change: "The cluster's compacted revision follows the floor of the keys outside, whatever those of the tenants.",
		edits: []edit{
			{"placement/sequencer/tenants.go", "s.floors.proposed.Lowest(tenants)", "s.floors.proposed.Of(nil)"},
			{"placement/meta/floors.go", "passed = passed || passes(t)", "_ = t"},
		},
	},
	{
		name: "cluster-never-follows-floors", rule: "R15",
		change: "While there are tenants, no garbage is removed.",
		edits:  []edit{{"placement/sequencer/tenants.go", "if c.Retention != nil || tenants.Len() == 0 {", "if tenants.Len() == 0 {"}},
	},
	{
		name: "first-cut-lacks-floors", rule: "R15",
		change: "A server that subscribes again forgets the tenants' compactions.",
		edits:  []edit{{"placement/sequencer/cut.go", "cut.Floors = s.floors.committed.List()", ""}},
	},
	{
		name: "floors-wait-for-a-session", rule: "R15",
		change: "A server learns of a tenant's compaction only when it subscribes again.",
		edits:  []edit{{"placement/sequencer/tenants.go", "if c.number > after {", "if false {"}},
	},
	{
		name: "lease-block-is-open", rule: "R15",
		change: "Anybody is granted a lease with a tenant's id.",
		edits:  []edit{{"placement/sequencer/leasing.go", "!users.proposed.MayGrant(q.User, q.Lease)", "false"}},
	},
}
