package main

// protocolMutants break the rules of docs/internals/revisions.md.
var protocolMutants = []mutant{
	{
		name: "decision-before-commit", rule: "R0",
		change: "A transaction's effects go to its ranges before its meta entry is committed.",
		edits:  []edit{{"placement/sequencer/txn.go", "x.outbox.barrier = barrier", ""}},
	},
	{
		name: "unconfirmed-query", rule: "R1",
		change: "The sequencer answers a query without confirming that it still leads.",
		edits:  []edit{{"placement/sequencer/query.go", "s.speech.answerQuickly(n, &a.body, barrier)", "s.speech.reply(n, s.speech.to(n, &a.body), 0, barrier)"}},
	},
	{
		name: "one-witness-is-enough", rule: "R1",
		change: "A node accepts an answer with one witness, however many voters there are.",
		edits:  []edit{{"placement/client/quorum.go", "witnesses > 0 && witnesses >= m.Quorum.Needed", "witnesses > 0"}},
	},
	{
		name: "grant-above-committed-bound", rule: "R2",
		change: "The sequencer grants up to a bound that it has only proposed.",
		edits: []edit{
			{"placement/sequencer/bound.go", "b.next-1+count <= b.committed", "b.next-1+count <= b.proposed"},
			{"placement/sequencer/bound.go", "if b.next-1 > b.committed {", "if b.next-1 > b.proposed {"},
		},
	},
	{
		name: "lost-grant-stays-open", rule: "R3",
		change: "A registration resolves the log's last revision instead of r0.",
		edits:  []edit{{"range/replica/sequencer.go", "kind: commandResolve, revision: m.R0", "kind: commandResolve, revision: l.proposals.revision"}},
	},
	{
		name: "transaction-not-redelivered", rule: "R3",
		change: "A registration's answer lacks the transactions that the range has not reported.",
		edits:  []edit{{"placement/sequencer/register.go", "if !d.reporting {", "if !d.reporting && d.entry.GetTxn() == nil {"}},
	},
	{
		name: "shared-entry-spans-a-grant", rule: "R7",
		change: "A transaction joins an entry although one of its ranges has had a grant since.",
		edits:  []edit{{"placement/sequencer/sharedtxn.go", "p.decided[i].Revision != d.get(part.RangeId).last", "p.decided[i].Revision < 0"}},
		test:   &unitTest{"./placement/sequencer", "TestRequestsOfOneTurnShareEntries"},
	},
	{
		name: "shared-entry-loses-a-step", rule: "R7",
		change: "A range's leader gets only the first transaction of a shared entry.",
		edits:  []edit{{"placement/sequencer/sharedtxn.go", "p.decided[i].Revision, p.decided[i].GetTxn().Steps = revision, shared.Steps", ""}},
	},
	{
		name: "reports-overtaken", rule: "R7",
		change: "A deactivation or a merge is proposed before the collected reports.",
		edits:  []edit{{"placement/sequencer/proposals.go", "if !commutes(p.command) {\n\t\tq.flushReports()", "if false {\n\t\tq.flushReports()"}},
		test:   &unitTest{"./placement/sequencer", "TestReportsShareAnEntry"},
	},
	{
		name: "latch-before-resolve", rule: "R3",
		change: "A leader gives latches before the Resolve of its registration is applied.",
		edits:  []edit{{"range/replica/registration.go", "g.phase == regOpen && visibleSeq >= g.resolveIn", "g.phase == regOpen"}},
	},
	{
		name: "evaluation-ignores-queue", rule: "R4",
		change: "A write is evaluated while an earlier one of its keys waits for its grant.",
		edits:  []edit{{"range/replica/evaluate.go", "l.requests.freeFollowers(q)", "l.requests.conflicts.leave(&q.ticket)"}},
	},
	{
		name: "read-one-revision-early", rule: "R5",
		change: "A read waits for the revision before m.",
		edits:  []edit{{"proxy/router/read.go", "min(point.At, a.Marks[i])", "min(point.At, max(a.Marks[i]-1, 1))"}},
	},
	{
		name: "query-ignores-epoch", rule: "R5",
		change: "The sequencer answers a query that names a range's span before a split.",
		edits:  []edit{{"placement/sequencer/directory.go", "if x.desc.Epoch != r.Epoch {", "if x.desc.Epoch < r.Epoch {"}},
	},
	{
		name: "frontier-takes-newest-cut", rule: "R6",
		change: "A range that satisfies its oldest cut counts as complete up to the newest.",
		edits:  []edit{{"proxy/watch/frontier.go", "max(x.complete, x.oldestR)", "max(x.complete, f.mu.horizon.revision)"}},
	},
	{
		name: "progress-below-an-event", rule: "R6",
		change: "A stream's progress response may be below an event that one of its watchers has had.",
		edits:  []edit{{"proxy/watch/progress.go", "together := revision >= max(s.newest, s.notified)", "together := true"}},
	},
	{
		name: "commit-ignores-term", rule: "R7",
		change: "The sequencer accepts a transaction whose latch an earlier leader gave.",
		edits:  []edit{{"placement/sequencer/txn.go", "case !x.open || x.reg.term != p.Term || x.reg.session != p.Session:", "case !x.open:"}},
	},
	{
		name: "write-passes-read-latch", rule: "R7",
		change: "A write does not wait for a transaction that has only read its key.",
		edits:  []edit{{"range/replica/conflicts.go", "look(&c.reads, a)", ""}},
	},
	{
		name: "grant-before-lease-pair", rule: "R8",
		change: "A put gets its grant before its lease's pair with the range is durable.",
		edits:  []edit{{"placement/sequencer/leased.go", "x.outbox.barrier = g.record(pairs)", "g.record(pairs)"}},
	},
	{
		name: "closed-lease-takes-keys", rule: "R8",
		change: "A put may attach a key to a lease that is being revoked.",
		edits:  []edit{{"placement/sequencer/leased.go", "return nil, placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED", "return l, 0"}},
	},
	{
		name: "grant-ignores-auth-revision", rule: "R9",
		change: "The sequencer grants a write that was checked under an old auth revision.",
		edits:  []edit{{"placement/sequencer/grant.go", "case !s.authentication.permitsAll(g):", "case false:"}},
	},
	{
		name: "catch-up-fails-below-gc", rule: "R9",
		change: "A replica that a compaction has overtaken cannot count a large delete in its log.",
		edits:  []edit{{"mvcc/pending.go", "k.r.withSpan(start, end, ", "k.r.withSpanAt(rev-1, start, end, "}},
	},
	{
		name: "grant-before-activation", rule: "R10",
		change: "An inactive range opens before its activation is committed.",
		edits:  []edit{{"placement/sequencer/register.go", "g.Activate(x.id)", "barrier := x.outbox.barrier; g.Activate(x.id); x.outbox.barrier = barrier"}},
	},
	{
		name: "commit-across-split", rule: "R11",
		change: "The sequencer accepts a transaction that latched a range before its split.",
		edits:  []edit{{"placement/sequencer/txn.go", "case x.desc.Epoch != p.Epoch:", "case x.desc.Epoch < p.Epoch:"}},
	},
	{
		name: "merge-without-freeze", rule: "R11",
		change: "The right range of a merge gets grants while it is frozen.",
		edits:  []edit{{"placement/sequencer/grant.go", "case x.frozen():", "case false:"}},
	},
	{
		name: "split-during-intent", rule: "R12",
		change: "A range is split while its replicas change.",
		edits:  []edit{{"placement/sequencer/split.go", "x.splitPending() || x.intent != nil || ", "x.splitPending() || "}},
	},
	{
		name: "no-fence", rule: "R13", required: true,
		change: "A new sequencer serves without waiting for its predecessor's fast ranges.",
		edits:  []edit{{"placement/sequencer/subjects.go", "s.fence = fenceOf(st)", ""}},
	},
	{
		name: "fast-before-mark-commits", rule: "R13",
		change: "A range is fast as soon as its mark is proposed.",
		edits:  []edit{{"placement/sequencer/fast.go", "return f.speech.settled(m.barrier)", "return true"}},
	},
	{
		name: "failover-raises-followed-bound", rule: "R14",
		change: "A new sequencer raises the bound of a read-only cluster.",
		edits:  []edit{{"placement/sequencer/follow.go", "return f.readOnly() || f.keepFirstRevision", "return f.keepFirstRevision"}},
	},
	{
		name: "handover-skips-sync", rule: "R4",
		change: "A worker that adopts a range does not sync, so the range takes its last appends for durable.",
		edits:  []edit{{"range/store/handover.go", "r.sync = true", ""}},
	},
}
