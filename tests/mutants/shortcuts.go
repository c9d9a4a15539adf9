package main

// shortcutRule is that no cache, hint, skip or size threshold changes an answer.
const shortcutRule = "shortcuts"

// shortcutMutants each break one of the shortcuts that docs/internals/testing.md lists.
var shortcutMutants = []mutant{
	{
		name: "run-counts-outside-itself", rule: shortcutRule, required: true,
		change: "A shortened run counts the following runs too, by its old steps.",
		edits: []edit{
			{"mvcc/counts/steps.go", "\ts = s.within(r.start, end)\n", ""},
			{"mvcc/counts/steps.go", "edge{span: s, learn: learn}", "edge{span: s.within(r.start, end), learn: learn}"},
		},
	},
	{
		name: "step-ignores-revision", rule: shortcutRule,
		change: "A count at an old revision uses the newest count of a step.",
		edits:  []edit{{"mvcc/counts/steps.go", "case t.asOf <= rev && e.equal(all):", "case e.equal(all):"}},
	},
	{
		name: "page-ignores-revision", rule: shortcutRule,
		change: "A count at an old revision uses the newest sum of a page.",
		edits:  []edit{{"mvcc/counts/page.go", "if p.asOf <= rev {", "if true {"}},
	},
	{
		name: "deletion-stores-one-run", rule: shortcutRule,
		change: "A span deletion stores the count of its first run only.",
		edits:  []edit{{"mvcc/counts/storing.go", "c.Live == nil || !endBefore(end, c.End)", "true"}},
		test:   &unitTest{"./mvcc/counts", "TestCountIsExactAtEveryReadableRevision"},
	},
	{
		name: "split-stores-one-part", rule: shortcutRule,
		change: "The first change after a split of a run does not store the parts before it.",
		edits:  []edit{{"mvcc/counts/storing.go", "for d.at(at).tied {", "for false {"}},
		test:   &unitTest{"./mvcc/counts", "TestCountIsExactAtEveryReadableRevision"},
	},
	{
		name: "loaded-run-trusts-history", rule: shortcutRule,
		change: "After a start, a count at an old revision takes the missing history for empty.",
		edits:  []edit{{"mvcc/counts/run.go", "return rev < min(r.loaded, r.asOf)", "return false"}},
		test:   &unitTest{"./mvcc/counts", "TestCountIsExactAtEveryReadableRevision"},
	},
	{
		name: "fold-ignores-neighbour", rule: shortcutRule,
		change: "A run is folded up to the threshold of the compacted span, above that of its other keys.",
		edits:  []edit{{"mvcc/counts/forget.go", "lowest(r.start, end)", "lowest(s.start, s.end)"}},
		test:   &unitTest{"./mvcc/counts", "TestARunKeepsTheHistoryOfItsSlowestKeys"},
	},
	{
		name: "verify-below-threshold", rule: shortcutRule,
		change: "The scrub compares a run with history that a span has removed.",
		edits:  []edit{{"mvcc/counts/verify.go", "scan.GapFloor(", "0 * scan.GapFloor("}, {"mvcc/counts/split.go", "scan.GapFloor(", "0 * scan.GapFloor("}},
		test:   &unitTest{"./mvcc/counts", "TestCountIsExactAtEveryReadableRevision"},
	},
	{
		name: "uncounted-change-unmarked", rule: shortcutRule,
		change: "A change in a span that stayed invalid leaves no row that says so.",
		edits:  []edit{{"mvcc/counts/storing.go", "if s.holds(key) ||", "if false &&"}},
		test:   &unitTest{"./mvcc/counts", "TestChangesOfASpanThatStayedInvalidSurviveACrash"},
	},
	{
		name: "repair-not-stored", rule: shortcutRule,
		change: "A crash brings back a count that the scrub had repaired.",
		edits:  []edit{{"mvcc/counts/verify.go", "if differed && !f.uncounted {", "if false {"}},
		test:   &unitTest{"./mvcc/counts", "TestARepairSurvivesACrash"},
	},
	{
		name: "stale-counts-after-rollback", rule: shortcutRule,
		change: "A migration trusts the stored counts, although an earlier release may have run since they were written.",
		edits:  []edit{{"internal/migrate/migrate.go", `"discard the key counts", 5,`, `"discard the key counts", 1,`}},
		test:   &unitTest{"./internal/migrate", "TestEveryVersionEndsAtTheLowestThatRuns"},
	},
	{
		name: "skip-ignores-revision", rule: shortcutRule,
		change: "A scan at an old revision skips a run that is empty now.",
		edits:  []edit{{"mvcc/counts/parts.go", "r.countAt(at.Revision) > 0", "r.count > 0"}},
	},
	{
		name: "key-list-misses-creation", rule: shortcutRule,
		change: "A key list does not learn of new keys.",
		edits:  []edit{{"mvcc/counts/parts.go", "!found && delta > 0", "!found && delta > 1"}},
	},
	{
		name: "recent-survives-deletion", rule: shortcutRule,
		change: "A cached version outlives the span deletion of its key.",
		edits:  []edit{{"mvcc/materialise.go", "s.recent.supersede(k.key, m.p.rev, k.sub)", "_ = k"}},
	},
	{
		name: "gap-omits-last-key", rule: shortcutRule,
		change: "The seek that finds a batch of keys absent ends before the last one.",
		edits:  []edit{{"mvcc/prefetch.go", "reads[len(reads)-1].Key, nil", "reads[len(reads)-2].Key, nil"}},
		test:   &unitTest{"./mvcc", "TestABatchOfNewKeysFindsTheOneThatExists"},
	},
	{
		name: "outline-ignores-thresholds", rule: shortcutRule,
		change: "Counts from an outline ignore a key's own GC threshold.",
		edits:  []edit{{"mvcc/outline.go", "max(from, s.r.gaps.byKey().At(key))", "from"}},
		test:   &unitTest{"./mvcc", "TestAnOutlineYieldsWhatItsVersionsDo"},
	},
	{
		name: "sorted-write-hides-newer", rule: shortcutRule,
		change: "A sorted write hides a newer version in the overlay's tree.",
		edits:  []edit{{"mvcc/overlay.go", " && it.rev < w.rev", ""}},
		test:   &unitTest{"./mvcc", "TestSortedWritesOfAnOverlayReadAsItsTree"},
	},
	{
		name: "sorted-requests-touch", rule: shortcutRule,
		change: "Two sorted requests that share only their outermost key do not conflict.",
		edits:  []edit{{"range/replica/conflicts.go", "&own[len(own)-1], ", "&own[len(own)-2], "}},
		test:   &unitTest{"./range/replica", "TestRequestsAreFreeExactlyWhenNoEarlierConflictIsLeft"},
	},
	{
		name: "absence-hides-staged-version", rule: shortcutRule,
		change: "A key is cached as absent although its staged version was evicted.",
		edits:  []edit{{"mvcc/recent.go", "if s.dropped <= readRev &&", "if (s.dropped <= readRev || e.rev == 0) &&"}},
		test:   &unitTest{"./mvcc", "TestPrefetchedAbsenceEndsWithTheFirstVersion"},
	},
	{
		name: "lease-lookup-ends-early", rule: shortcutRule,
		change: "The lookup of a lease over several ranges takes its first keys for all.",
		edits:  []edit{{"proxy/router/leasekeys.go", "next != nil || size", "next != nil && false || size"}},
		test:   &unitTest{"./proxy/router", "TestOneLookupFindsWhatThoseOfEachRangeFind"},
	},
	{
		name: "link-skips-a-version", rule: shortcutRule,
		change: "A cached version links to the one before its prior.",
		edits:  []edit{{"mvcc/recent_prior.go", "\ts.put(h, e)", "\tif old, ok := s.find(h, key); ok && old.prior.serial != 0 && e.row != nil && prior != (Place{}) { e.prior = old.prior }; s.put(h, e)"}},
	},
	{
		name: "head-row-names-any-version", rule: shortcutRule,
		change: "A head row answers for every version of its key.",
		edits:  []edit{{"mvcc/heads.go", "r.place() == c.hint.at &&", "c.hint.at != Place{} &&"}},
	},
	{
		name: "prior-loses-its-sub", rule: shortcutRule,
		change: "Compaction looks for a prior at the first sub of its revision.",
		edits:  []edit{{"mvcc/garbage.go", "g.remove(oldest.key, oldest.prior)", "g.remove(oldest.key, Place{Revision: oldest.prior.Revision})"}},
	},
	{
		name: "compaction-stops-at-window", rule: shortcutRule,
		change: "Compaction ends after its first window.",
		edits:  []edit{{"mvcc/compaction.go", "len(p.window)+len(p.unread) == 0", "len(p.window) == 0"}},
	},
	{
		name: "deletion-hides-later-put", rule: shortcutRule,
		change: "A pending deletion also hides keys that were put after it.",
		edits:  []edit{{"mvcc/pending_list.go", "if rev < p.rev && p.covers(prefix) {", "if p.covers(prefix) {"}},
	},
	{
		name: "revoked-span-ends-early", rule: shortcutRule,
		change: "The span deletion of a revoke leaves out its last key.",
		edits:  []edit{{"mvcc/revoke.go", "End: r.after(j - 1), Sub", "End: r.keys[j-1], Sub"}},
	},
	{
		name: "lease-index-misses-change", rule: shortcutRule,
		change: "A key that changes its lease is not indexed under the new one.",
		edits:  []edit{{"mvcc/apply.go", "if e.Lease != 0 {", "if e.Lease != 0 && e.OldLease == 0 {"}},
	},
	{
		name: "compression-drops-a-byte", rule: shortcutRule,
		change: "A compressed value lacks its last byte.",
		edits:  []edit{{"mvcc/compression.go", "[:cap(*buffer)], value)", "[:cap(*buffer)], value[:len(value)-1])"}},
	},
	{
		name: "overlay-counts-updates", rule: shortcutRule,
		change: "The overlay counts every put as a new key.",
		edits:  []edit{{"mvcc/overlay.go", "case it.eff.creates():", "case it.eff.Version >= 1:"}},
	},
	{
		name: "budget-ends-scan-quietly", rule: shortcutRule,
		change: "A scan that has used up its budget returns the rows so far.",
		edits:  []edit{{"mvcc/cursor.go", "if err := opt.step(); err != nil {\n\t\t\treturn err", "if err := opt.step(); err != nil {\n\t\t\treturn nil"}},
	},
	{
		name: "prefetch-mixes-keys", rule: shortcutRule,
		change: "All prefetched keys of a remote range get the version of the first.",
		edits:  []edit{{"proxy/remote/points.go", "v.points[string(b.keys[j])] = kv", "v.points[string(b.keys[j])], _ = b.versions[0], kv"}},
	},
	{
		name: "shed-events-are-skipped", rule: shortcutRule,
		change: "Watchers continue after the events that the buffer has shed.",
		edits:  []edit{{"proxy/watch/tail.go", "g.floor = max(g.floor, g.tail[n-1].revision)", ""}},
	},
	{
		name: "full-stream-drops-events", rule: shortcutRule,
		change: "A watcher skips the first revision that its stream had no room for.",
		edits:  []edit{{"proxy/watch/queue.go", "events[:whole], e.revision-1", "events[:whole], e.revision"}},
	},
	{
		name: "new-group-skips-buffer", rule: shortcutRule,
		change: "A new group neither searches the buffer nor reads it from history.",
		edits:  []edit{{"proxy/watch/tail.go", "max(g.oldest, t.buffer.base-1, t.buffer.newest)", "max(g.oldest, t.buffer.base-1)"}},
	},
	{
		name: "matcher-skips-whole-prefix", rule: shortcutRule,
		change: "A prefix does not match the key that equals it.",
		edits:  []edit{{"proxy/watch/matcher.go", "if n > len(key) {", "if n >= len(key) {"}},
	},
	{
		name: "packed-run-stays-short", rule: shortcutRule,
		change: "Only the last event of a run is sent.",
		edits:  []edit{{"proxy/watch/scan.go", "wire.AppendEvent(e.run.encoded,", "wire.AppendEvent(nil,"}},
	},
	{
		name: "previous-value-too-new", rule: shortcutRule,
		change: "The previous value that watchers share is that of the event itself.",
		edits:  []edit{{"proxy/watch/encoder.go", "Previous(e.kv.Key, e.revision-1)", "Previous(e.kv.Key, e.revision)"}},
	},
	{
		name: "encoding-ignores-its-look", rule: shortcutRule,
		change: "A watcher gets the encoding that another has made, with or without the previous value.",
		edits:  []edit{{"proxy/watch/event.go", "e.mu.forms[i].look == l", "e.mu.forms[i].look.space == l.space"}},
	},
	{
		name: "windows-leave-a-revision-out", rule: shortcutRule,
		change: "Each window of a remote scan but the first begins one revision late.",
		edits:  []edit{{"proxy/remote/history.go", "append(windows, window), upTo", "append(windows, window), upTo+1"}},
	},
	{
		name: "lease-list-misses-grants", rule: shortcutRule,
		change: "A list of leases lacks those that were granted since the last list.",
		edits:  []edit{{"placement/sequencer/lease_listing.go", "if first || !lease.listed {", "if first {"}},
		test:   &unitTest{"./placement/sequencer", "TestKeptOrderOfLeasesEqualsASort"},
	},
	{
		name: "replay-trusts-its-source", rule: shortcutRule,
		change: "A replayed list sends rows that differ from those that were measured.",
		edits:  []edit{{"proxy/spill/replay.go", " || crc32.ChecksumIEEE(encoded.Bytes()) != page.checksum", ""}},
		test:   &unitTest{"./proxy/spill", "TestAReplayEqualsAFileOrFails"},
	},
	{
		name: "large-list-loses-leases", rule: shortcutRule,
		change: "The encoder of large lists leaves out the leases.",
		edits:  []edit{{"proxy/spill/encode.go", "e.number(leaseField, kv.Lease)", ""}},
		test:   &unitTest{"./proxy/spill", "TestListsAreEncodedAsProtobufDoes"},
	},
	{
		name: "hash-stops-at-window", rule: shortcutRule,
		change: "A hash covers only the versions that fit in memory at once.",
		edits:  []edit{{"mvcc/hasher.go", "again = h.upTo != lastHashPlace", ""}},
		test:   &unitTest{"./mvcc", "TestHashHoldsABoundedNumberOfVersions"},
	},
	{
		name: "long-log-misses-terms", rule: shortcutRule,
		change: "Loading a long log dates each new term at the next sample.",
		edits:  []edit{{"range/raftlog/long.go", "case lo.index+1 == hi.index:", "case lo.index < hi.index:"}},
		test:   &unitTest{"./range/raftlog", "TestLongLogLoadsWithoutBeingRead"},
	},
	{
		name: "resend-takes-older-entry", rule: shortcutRule,
		change: "A leader answers with a cached large entry that precedes the one that a follower needs.",
		edits:  []edit{{"range/raftgroup/resend.go", "r.entry.GetIndex() == index", "r.entry.GetIndex() <= index"}},
		test:   &unitTest{"./range/raftgroup", "TestLargeEntryIsReadOnceForAllProbes"},
	},
	{
		name: "cycle-holds-a-lone-request", rule: shortcutRule,
		change: "A server that is short of CPU delays requests although there are too few to share a batch.",
		edits:  []edit{{"internal/capacity/batching/batching.go", "l.pacer.pending() >= minPending", "l.pacer.pending() >= 0"}},
		test:   &unitTest{"./internal/capacity/batching", "TestTurnsWaitOnlyForManyRequestsOnASaturatedServer"},
	},
	{
		name: "read-joins-a-made-query", rule: "R1",
		change: "A read shares a query that was made before the read arrived.",
		edits: []edit{
			{"proxy/router/sharedqueries.go", "delete(s.open, key)\n\twanted := q.waiting > 0", "wanted := q.waiting > 0\n\tif !wanted {\n\t\tdelete(s.open, key)\n\t}"},
			{"proxy/router/sharedqueries.go", "for _, done := range s.takeReaders(q) {", "s.mu.Lock(); delete(s.open, key); s.mu.Unlock(); for _, done := range s.takeReaders(q) {"},
		},
	},
	{
		name: "point-lacks-its-mark", rule: "R5",
		change: "A get that is delegated with the sequencer's answer does not make the replica wait for m.",
		edits:  []edit{{"proxy/router/delegate.go", "Mark: a.Marks[0]", "Mark: 1"}},
		test:   &unitTest{"./proxy/router", "TestDelegatedGetsShareTheSendersQueryOnlyWhileCPUIsShort"},
	},
	{
		name: "heads-forget-a-key", rule: "R7",
		change: "The heads of a latch say that a key with several versions does not exist.",
		edits:  []edit{{"range/remote/latches.go", "if kv != nil {", "if kv != nil && kv.Version == 1 {"}},
	},
	{
		name: "broken-stream-releases-given-latch", rule: "R7",
		change: "The end of a stream releases latches that a commit may name.",
		edits:  []edit{{"range/remote/latches.go", "\tdelete(l.unsent, number)\n", ""}},
		test:   &unitTest{"./proxy/remote", "TestABrokenStreamReleasesOnlyTheLatchesThatItHasNotAnswered"},
	},
	{
		name: "cancelled-latch-stays", rule: "R7",
		change: "A coordinator that stops waiting sends no release on the stream.",
		edits:  []edit{{"proxy/remote/latches.go", "&& !errors.Is(err, ErrNotSent)", "&& errors.Is(err, ErrNotSent)"}},
		test:   &unitTest{"./proxy/remote", "TestACancelledLatchIsReleasedOnItsStream"},
	},
}
