package main

var blindMutants = []mutant{
	{
		name: "commit-ignores-latch-term", rule: "R7",
		change: "The sequencer accepts a commit whose latch was given in another term of the range, if the session number matches.",
		edits:  []edit{{"placement/sequencer/txn.go", "case !x.open || x.reg.term != p.Term || x.reg.session != p.Session:", "case !x.open || x.reg.session != p.Session:"}},
	},
	{
		name: "split-forgets-former-end", rule: "R8",
		change: "The meta state does not record a range's end before a split, so after a failover a revoke misses the lease's keys in the right half.",
		edits:  []edit{{"placement/meta/directory.go", "\ts.keepEnd(e, r)\n", ""}},
	},
	{
		name: "vote-leaves-unsynced", rule: "R4",
		change: "A new term or vote without entries is not synced before the answers that promise it leave.",
		edits:  []edit{{"range/raftgroup/ready.go", "needsSync = needsSync || staged", "_ = staged"}},
	},
	{
		name: "snapshot-without-restored-mark", rule: "R4",
		change: "An installed snapshot leaves no mark, so its events, heads and lease index are not derived again after a crash has lost them.",
		edits:  []edit{{"range/snapshot/install.go", "\t\tif in.descriptor { // a removal leaves no replica to complete\n\t\t\trows = append(rows, markRow(in.header.Group, floor))\n\t\t}\n", ""}},
	},
	{
		name: "patch-keeps-compacted-versions", rule: "R9",
		change: "A snapshot that is written as a patch keeps the local versions that its sender has compacted, so deleted keys return.",
		edits:  []edit{{"range/snapshot/patch.go", "if err := p.tables.Delete(local); err != nil {", "if err := error(nil); err != nil {"}},
	},
	{
		name: "pending-deletion-one-late", rule: "R5",
		change: "A read at exactly the revision of a pending span deletion still sees the deleted keys.",
		edits:  []edit{{"mvcc/pending_list.go", "if p.rev > readRev {", "if p.rev >= readRev {"}},
	},
	{
		name: "read-awaits-first-mark", rule: "R5",
		change: "A read over several ranges waits in each for the m of the first range instead of its own.",
		edits:  []edit{{"proxy/router/read.go", "min(point.At, a.Marks[i])", "min(point.At, a.Marks[0])"}},
	},
	{
		name: "unknown-commit-retried", rule: "R7",
		change: "The coordinator repeats a transaction whose commit was sent and never answered, so it can be applied twice.",
		edits:  []edit{{"proxy/router/transaction.go", `fmt.Errorf("%w (%w)", ErrUnknownFate, d.err)`, "retry{d.err}"}},
	},
	{
		name: "frontier-jumps-to-newest-cut", rule: "R6",
		change: "A range that satisfies its oldest unsatisfied cut counts as complete up to the newest cut's revision.",
		edits:  []edit{{"proxy/watch/frontier.go", "x.complete = max(x.complete, x.oldestR)", "x.complete = max(x.complete, f.mu.horizon.of(x.start, x.end))"}},
	},
	{
		name: "remote-serializable-unresolved", rule: "R5",
		change: "A serializable read of a remote range does not require the replica to have resolved what the feeds brought, so a lagging one answers with an older state than the header names.",
		edits:  []edit{{"proxy/remote/view.go", "\t\t} else if p.Resolve == 0 && rev != newest {\n\t\t\tv.parts[i].piece.Resolve = min(rev, r.watch.Taken(p.Span()))\n", ""}},
	},
}
