package main

// slipMutants are slips of one line, written from the code and not from a rule.
var slipMutants = []mutant{
	{
		name: "keepalive-unconfirmed", rule: "R1",
		change: "A deposed sequencer renews a lease without confirming that it still leads.",
		edits:  []edit{{"placement/sequencer/leasing.go", "g.speech.answerQuickly(by.node, ", "g.speech.refuse(by.node, "}},
	},
	{
		name: "split-stores-old-mark", rule: "R11",
		change: "The meta state gives the right half of a split the left one's old m instead of the split's revision.",
		edits:  []edit{{"placement/meta/directory.go", "half := &Range{Desc: right, Mark: sp.Revision}", "half := &Range{Desc: right, Mark: r.Mark}"}},
	},
	{
		name: "restart-keeps-queued", rule: "R12",
		change: "Ranges that are queued for a change of replicas when the members change are never queued again.",
		edits:  []edit{{"placement/control/reconciler.go", "\tfor _, x := range r.queue {\n\t\tx.queued = false\n\t}\n\tr.unsettled,", "\tr.unsettled,"}},
	},
	{
		name: "report-uncommitted-decided", rule: "R7",
		change: "A leader that registers again reports a decided transaction that is only in its uncommitted tail.",
		edits:  []edit{{"range/replica/decided.go", "visible := d.Revision <= l.state.visible.resolved", "visible := d.Revision <= l.proposals.revision"}},
	},
	{
		name: "durable-after-oldest-sync", rule: "R4",
		change: "Answers of a round that needs no sync leave after the oldest sync in flight instead of the newest.",
		edits:  []edit{{"range/store/round.go", "newest := s.syncing[len(s.syncing)-1]", "newest := s.syncing[0]"}},
	},
	{
		name: "snapshot-without-pending-tombstones", rule: "R6",
		change: "A range's snapshot leaves out the tombstones of a span deletion that is not written out yet.",
		edits:  []edit{{"range/snapshot/source.go", "if s.tombstones, err = mvcc.NewPendingTombstones(", "if _, err = mvcc.NewPendingTombstones("}},
	},
	{
		name: "shared-bounds-share-access", rule: "R4",
		change: "An operation on the key of the one before it inherits its kind of access, so the put after a compare counts as a read.",
		edits:  []edit{{"mvcc/request.go", "end := l.endOf(key)\n", "end := l.endOf(key)\nif last := len(l.spans) - 1; last >= 0 && IsOneKey(key, l.spans[last].End) {\nwrite = l.spans[last].Write\n}\n"}},
	},
	{
		name: "layout-forgets-lag", rule: "R6",
		change: "A range that a cut describes anew counts as complete up to the cut before, although its keys lagged.",
		edits:  []edit{{"proxy/watch/frontier.go", "x.complete = f.mu.tiles.complete(x.start, x.end, before.of(x.start, x.end))", "x.complete = before.of(x.start, x.end)"}},
	},
	{
		name: "revoke-ends-without-commit", rule: "R8",
		change: "A revoke whose keys have all gone before its latch reports success without ending the lease.",
		edits:  []edit{{"proxy/router/revoke.go", "before the latch\n\t\treturn rv.commitWithoutKeys()", "before the latch\n\t\treturn Revoked{}, nil"}},
	},
	{
		name: "feed-chunk-claims-resolved", rule: "R6",
		change: "A feed's chunk that its limit has cut short claims to reach the replica's resolved revision.",
		edits:  []edit{{"range/remote/feeds.go", "UpTo: entries[n-1].upTo", "UpTo: f.list.upTo"}},
	},
}
