package main

// waitMutants each bring back a wait for a stranger that the availability promise once excepted.
var waitMutants = []mutant{
	{
		name: "dead-proxy-keeps-close", rule: "promise 1",
		change: "A lease stays closed for ten seconds after the proxy that revokes it has fallen silent.",
		edits:  []edit{{"placement/sequencer/patience.go", "g.abandoned(c) || ", ""}},
		test:   &unitTest{"./tests/simulation", "TestLeaseOutlivesAProxyThatDiesRevokingIt"},
	},
	{
		name: "quota-estimates-late", rule: "promise 1",
		change: "A prefix with a quota takes no puts for seconds after one of its ranges has become unavailable.",
		edits:  []edit{{"internal/usage/survey_rounds.go", "p.refusals == patience {", "p.refusals == 4*patience {"}},
		test:   &unitTest{"./tests/simulation", "TestPrefixQuotaOutlivesALostRange"},
	},
	{
		name: "expiry-shares-queue", rule: "promise 1",
		change: "A queue that clients have filled rejects the latches of lease expiries.",
		edits:  []edit{{"proxy/router/latches.go", "System: x.origin.expiry", "System: false"}},
		test:   &unitTest{"./tests/simulation", "TestLeaseExpiresInAFullQueue"},
	},
	{
		name: "expiry-shares-deletions", rule: "promise 1",
		change: "The expiry of a large lease waits while clients keep the most large deletes pending.",
		edits:  []edit{{"proxy/router/spans.go", "return 2 * o.r.cfg.MaxPendingSpans", "return o.r.cfg.MaxPendingSpans"}},
		test:   &unitTest{"./proxy/router", "TestExpiryHasDeletionsThatClientsCannotTake"},
	},
	{
		name: "wide-write-latches-in-order", rule: "promise 1",
		change: "After a conflict, a write over a thousand ranges latches them one by one.",
		edits:  []edit{{"proxy/router/latches.go", "return x.latch(1, n, others)", "for i := 1; i < n; i++ {\nif err := x.latch(i, i+1, others); err != nil {\nreturn err\n}\n}\nreturn nil"}},
		test:   &unitTest{"./tests/simulation", "TestWideWritesCommitBesideWriters"},
	},
	{
		name: "younger-latch-waits", rule: "R7",
		change: "An owner that holds latches waits behind an older one, so two can deadlock.",
		edits:  []edit{{"range/replica/ages.go", "return isOlder(q.latch.Owner, owner)", "return false"}},
		test:   &unitTest{"./tests/simulation", "TestWideAndNarrowWritesNeverDeadlock"},
	},
	{
		name: "remembered-count-ignores-span", rule: shortcutRule,
		change: "A view answers a count of a remote range with its last one, whatever keys that was of.",
		edits:  []edit{{"proxy/remote/view.go", "c.span.Equal(p.Span())", "c.span.Covers(p.Span())"}},
		test:   &unitTest{"./proxy/remote", "TestRoundTripsOfReads"},
	},
	{
		name: "splits-ignore-deferrals", rule: "promise 1",
		change: "Splits go on under a wide write that they have made start over.",
		edits:  []edit{{"placement/sequencer/split.go", " || s.deferrals.cover(x)", ""}},
		test:   &unitTest{"./tests/simulation", "TestWideWritesCommitBesideSplitsAndMerges"},
	},
	{
		name: "merges-ignore-deferrals", rule: "promise 1",
		change: "Merges go on under a wide write that they have made start over.",
		edits:  []edit{{"placement/sequencer/merge.go", " || s.deferrals.cover(x) || s.deferrals.cover(y)", ""}},
		test:   &unitTest{"./tests/simulation", "TestDeferralHoldsBackSplitsAndMergesForAWhile"},
	},
	{
		name: "empty-ranges-scanned-in-turn", rule: "promise 1",
		change: "A wide delete waits a round trip for each stretch of empty ranges, and loses its latches.",
		edits:  []edit{{"mvcc/span_count.go", "v.Batch().ScanSpans(", "OneByOne{v}.ScanSpans("}},
		test:   &unitTest{"./proxy/remote", "TestRoundTripsOfASparseDelete"},
	},
	{
		name: "right-half-awaits-left", rule: "promise 1",
		change: "A replica that has missed a split keeps the right half's keys until it has caught up.",
		edits:  []edit{{"range/host/incoming.go", "!o.admits(h, stale, i.urgent)", "true"}},
		test:   &unitTest{"./tests/simulation", "TestRightHalfServesWithoutTheLeft"},
	},
	{
		name: "clipped-delete-stays-whole", rule: "R11",
		change: "A clipped replica does not cut a span deletion at its end.",
		edits:  []edit{{"range/replica/clip.go", "e.End, e.Count = end, 0", "e.Count = 0"}},
		test:   &unitTest{"./tests/simulation", "TestRightHalfServesWithoutTheLeft"},
	},
	{
		name: "clip-where-no-split-follows", rule: "R11",
		change: "The right side of a missed merge is erased before the left one is clipped.",
		edits:  []edit{{"range/host/overtaking.go", "stale, _ := o.stale(s)", "_, stale := o.stale(s)"}},
		test:   &unitTest{"./range/host", "TestInterruptedOvertakingLeavesNoClipBehind"},
	},
	{
		name: "clip-drops-last-copy", rule: "R11",
		change: "A clip drops acknowledged writes that no other live node has.",
		edits:  []edit{{"range/host/overtaking.go", "!o.mayHaveAcknowledgedSplit(stale.RangeId)", "true"}},
		test:   &unitTest{"./range/host", "TestLastCopyOfAcknowledgedWritesIsKept"},
	},
	{
		name: "compaction-overtakes-reads", rule: "promise 1",
		change: "A GC threshold follows its compaction at once, so reads in flight begin again.",
		edits:  []edit{{"range/compactor/schedule.go", "return int64(c.cfg.DelayTicks)", "return 0"}},
		test:   &unitTest{"./range/compactor", "TestAThresholdStaysADelayBehindItsCompaction"},
	},
	{
		name: "any-user-restarts-requests", rule: "promise 1",
		change: "A change of one user makes the permits of all others stale.",
		edits:  []edit{{"internal/access/permit.go", "len(h.changed) >= maxChanged", "true"}},
		test:   &unitTest{"./placement/sequencer", "TestWhichChangesMakeAPersonalPermitStale"},
	},
	{
		name: "proxy-never-relayed", rule: "promise 1",
		change: "A standalone proxy uses only its direct link to a member.",
		edits:  []edit{{"range/peernet/outbound.go", "if path.via != 0 {", "if path.via != 0 && n.cfg.NodeID != 0 {"}},
		test:   &unitTest{"./range/transport", "TestProxyCallsAMemberThroughAnother"},
	},
}
