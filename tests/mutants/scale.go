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
		edits:  []edit{{"placement/sequencer/receive.go", "s.membership.heard(n)\n\tcase", "case"}},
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
		edits:  []edit{{"proxy/keyspace/keyspace.go", "later = min(later, f.Frontier.Complete(p.Start, p.End))", ""}},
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
			{"proxy/remote/contacts.go", " || c.calls.Load() > 0 && !answered", ""},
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
	{
		name: "probes-confirmed-without-round", rule: "R1",
		change: "The sequencer confirms the probes of each tick without a round.",
		edits:  []edit{{"placement/sequencer/voters.go", "p.replyInOrder(n, m, p.rounds.needed())", "p.replyInOrder(n, m, 0)"}},
	},
	{
		name: "heavy-load-joins-running-round", rule: "R1",
		change: "Under heavy load, an answer waits only for a round that had begun before its request.",
		edits:  []edit{{"placement/sequencer/speech.go", "m.Quorum = noWitnesses", "m.Quorum = noWitnesses; if p.rounds.confirmed+1 < p.rounds.next { return p.rounds.next - 1 }"}},
	},
	{
		name: "witness-ignores-its-vote", rule: "R1",
		change: "A voter stays a witness of its session's sequencer after it has voted for another.",
		edits:  []edit{{"placement/client/quorum.go", "!ok || !c.votesFor(epoch)", "!ok"}},
	},
	{
		name: "gc-trusts-partial-cut", rule: "R9",
		change: "A replica outside the confirmed scope counts as complete up to a partial cut.",
		edits:  []edit{{"proxy/watch/frontier.go", "max(resolved, f.mu.horizon.of(x.start, x.end))", "max(resolved, f.mu.horizon.revision)"}},
	},
	{
		name: "advance-ignores-remote-replicas", rule: "R5",
		change: "Without a sequencer, a serializable read outside the scope takes the newest revision, whatever its remote ranges have resolved.",
		edits:  []edit{{"proxy/keyspace/keyspace.go", "later, err := f.Confirm(newest, asked)", "later, err := f.Confirm(newest, asked); later = newest"}},
	},
	{
		name: "recovery-takes-half-for-majority", rule: "R6",
		change: "A recovery takes one of a range's three voters for its majority.",
		edits:  []edit{{"backup/recovery/evidence.go", "if !areQuorum(present, r.Desc) || p.source == nil", "if len(present) < len(r.Desc.Voters())/2 || p.source == nil"}},
	},
	{
		name: "recovery-stretches-earlier-mark", rule: "R6",
		change: "A stored cut says that a range was idle up to the cut which announced its next change.",
		edits:  []edit{{"backup/recovery/marks.go", "quiet{one.last, m.revision}", "quiet{one.last, cut.Revision}"}},
	},
	{
		name: "recovery-forgets-earlier-marks", rule: "R6",
		change: "A member remembers only one interval in which a range was idle.",
		edits:  []edit{{"backup/recovery/earlier.go", "if alike < maxEarlier {", "if false {"}},
	},
	{
		name: "recovery-forgets-marks-at-restart", rule: "R6",
		change: "A member that restarts replaces what its earlier cuts have proven.",
		edits:  []edit{{"backup/recovery/marks.go", "m.ranges[marks[i].rangeID] = &marks[i]", "_ = i"}},
	},
	{
		name: "recovery-ignores-earlier-marks", rule: "R6", test: &unitTest{"./tests/simulation", "TestRecoveryAfterManyFailovers"},
		change: "A recovery uses only the newest two intervals in which a range was idle.",
		edits:  []edit{{"backup/recovery/evidence.go", "e.readEarlierMarks(s)", ""}},
	},
	{
		name: "recovery-bridges-a-failover", rule: "R6",
		change: "A member takes a range for idle during the revisions that a failover has skipped.",
		edits:  []edit{{"backup/recovery/marks.go", " && ended.after <= one.before.upTo:", " && !one.before.isEmpty() && !superseded:"}},
	},
}
