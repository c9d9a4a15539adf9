package main

// scaleMutants break what lets most members of a large cluster do without the meta log and whole cuts.
var scaleMutants = []mutant{
	{
		name: "outsider-never-votes", rule: "R12",
		change: "A member without a meta replica gets none when it is to vote.",
		edits:  []edit{{"placement/control/compactmeta.go", "planned.Kind = rangepb.ReplicaChange_KIND_ADD_LEARNER", "return nil"}},
	},
	{
		name: "outsider-never-heard", rule: "R12",
		change: "The sequencer ignores the answers to its heartbeats, so members outside the meta group count as down.",
		edits:  []edit{{"placement/sequencer/receive.go", "s.heard(n)\n\t\treturn", "return"}},
	},
	{
		name: "removed-meta-replica-trusted", rule: "R12",
		change: "A member takes the leader and the voters from a meta replica that was removed from the group.",
		edits:  []edit{{"placement/meta/record.go", "record.Heartbeat.GetMetaIndex() >= applied", "applied == 0"}},
	},
	{
		name: "outsider-stores-nothing", rule: "promise 1",
		change: "A member outside the meta group does not store the members.",
		edits:  []edit{{"placement/membership/record.go", "r.due.Notify()", "_ = r"}},
	},
	{
		name: "partial-cut-taken-as-whole", rule: "R6",
		change: "A node takes the ranges that a partial cut leaves out as unchanged.",
		edits:  []edit{{"proxy/watch/frontier.go", "c.Revision; !c.Partial {", "c.Revision; true {"}},
	},
	{
		name: "scope-filter-stays-empty", rule: "R6",
		change: "A partial cut leaves out the ranges that a node watches but does not store.",
		edits:  []edit{{"placement/sequencer/cutscope.go", "sc.filter.add(id)", ""}},
	},
	{
		name: "failed-witness-awaited", rule: "R1",
		change: "A node keeps its witnesses when one of them fails, and ignores the sequencer's round.",
		edits: []edit{
			{"placement/client/quorum.go", "q.panel = panel{}", "return false"},
		},
	},
	{
		name: "heavy-load-skips-round", rule: "R1",
		change: "Under heavy load, the sequencer stops the probes but runs no round.",
		edits:  []edit{{"placement/sequencer/speech.go", "m.Quorum = noWitnesses", "m.Quorum = noWitnesses; return 0"}},
	},
	{
		name: "heavy-load-confirms-for-ever", rule: "R1",
		change: "After a heavy load has passed, a server accepts answers without their witnesses.",
		edits: []edit{{
			"placement/client/quorum.go", "if len(q.held) == 0 && q.confirms(m) {",
			"if m.Quorum != nil && len(m.Quorum.Nodes) == 0 { q.confirmed = ^uint64(0) }; if len(q.held) == 0 && q.confirms(m) {",
		}},
	},
	{
		name: "advance-passes-local-replica", rule: "R5",
		change: "Without a sequencer, a serializable read takes the revision of its remote ranges, although a local one is behind.",
		edits:  []edit{{"proxy/keyspace.go", "later = min(later, f.Frontier.Complete(p.Start, p.End))", ""}},
	},
	{
		name: "recovery-trusts-partial-cut", rule: "R6",
		change: "A member stores a partial cut for a recovery, as if the ranges that it leaves out were idle.",
		edits:  []edit{{"backup/recovery/marks.go", "if cut.Partial {", "if false {"}},
	},
	{
		name: "silent-node-never-pinged", rule: "promise 1",
		change: "A member that gets heartbeats pings neither an absent node nor one for which a call waits.",
		edits: []edit{
			{"proxy/remote/rollcall.go", "slices.Contains(c.absent, node)", "slices.Contains(c.absent, 0)"},
			{"proxy/remote/contacts.go", " || c.calls.Load() > 0", ""},
		},
	},
	{
		name: "whole-cut-skips-changes", rule: "R6",
		change: "A whole cut names only what changed since the last partial one.",
		edits:  []edit{{"placement/sequencer/cutscope.go", "recent.fill(cut, sc.whole)", "recent.fill(cut, n.cut)"}},
	},
	{
		name: "scope-widens-without-whole-cut", rule: "R6",
		change: "The sequencer confirms a wider scope in a partial cut.",
		edits: []edit{
			{"placement/sequencer/cutscope.go", "sc.wholeDue || n.cut < c.urgent", "sc.wholeDue && !sc.unechoed || n.cut < c.urgent"},
			{"placement/sequencer/cutscope.go", "cut.Partial = true", "if cut.Partial = true; sc.unechoed { cut.Scope, sc.owed, sc.unechoed, sc.wholeDue = sc.asked, true, false, false }"},
		},
	},
}
