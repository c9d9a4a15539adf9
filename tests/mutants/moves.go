package main

// moveMutants break the rules of a tenant's moves. Worlds with tenant-moves or live-move catch those without a test.
var moveMutants = []mutant{
	{
		name: "import-renumbers-keys", rule: "R18",
		change: "An imported key gets a new create revision.",
		edits:  []edit{{"mvcc/imports.go", "n.CreateRevision, n.Version", "0, n.Version"}},
	},
	{
		name: "imported-key-uncounted", rule: "R18",
		change: "An imported key counts as new only at version 1.",
		edits:  []edit{{"mvcc/apply.go", "case e.creates():\n\t\t\tchanges", "case e.Version == 1:\n\t\t\tchanges"}},
	},
	{
		name: "imported-key-backdated", rule: "R18",
		change: "Counts that are rebuilt have an imported key from its create revision on.",
		edits:  []edit{{"mvcc/counting.go", "after < lastImport && ", "false && "}},
	},
	{
		name: "feed-drops-origin", rule: "R18",
		change: "An event from another node loses its origin.",
		edits:  []edit{{"proto/rangewire/packed.go", "flags := byte(e.Origin) << eventOriginShift", "var flags byte"}},
	},
	{
		name: "backup-drops-origin", rule: "R18",
		change: "A backup file loses the origins.",
		edits:  []edit{{"backup/archive/format.go", "int64(v.Origin)<<32 | ", ""}},
	},
	{
		name: "old-compare-holds", rule: "R18",
		change: "A compare with a revision of the source holds because of the new mod revision.",
		edits:  []edit{{"proto/importmark/revisions.go", "(!r.Shown || sourceRevision == 0)", "(r.Shown && sourceRevision == 0)"}},
	},
	{
		name: "old-filter-hides-keys", rule: "R18",
		change: "A filter by a revision of the source hides the imported keys.",
		edits:  []edit{{"proxy/tenant/requests.go", "stored.Revision = 1 //", "stored.Revision += 0 //"}},
	},
	{
		name: "successor-sees-source-revisions", rule: "R18",
		change: "A tenant is shown the source revisions of its predecessor's keys.",
		edits:  []edit{{"proxy/tenant/responses.go", "if s.t.GetSourceRevisions() {", "if true {"}},
		test:   &unitTest{"./tests/e2e/follow", "TestSuccessorOfAnImportedTenantComparesWithWhatItIsShown"},
	},
	{
		name: "lost-revision-compares", rule: "R18",
		change: "A key that has lost its source revision compares as changed.",
		edits:  []edit{{"proto/importmark/revisions.go", "(!r.Shown || sourceRevision == 0)", "!r.Shown"}},
		test:   &unitTest{"./tests/e2e/follow", "TestOldRevisionsNeverCompareWronglyInACopyThatHasLostThem"},
	},
	{
		name: "snapshot-drops-cutover", rule: "R18",
		change: "A tenant's snapshot is compacted at its created revision.",
		edits:  []edit{{"internal/tenancy/importlayout/layout.go", "compacted == floor || s.later", "true"}},
		test:   &unitTest{"./tests/e2e/follow", "TestFollowerKeepsAsMuchOfACutoverAsItsTenant"},
	},
	{
		name: "load-rejects-imports", rule: "R18",
		change: "A standby's load takes a key that was imported and then changed for a contradiction.",
		edits:  []edit{{"follow/load/compare.go", "(t.Import != nil || t.Created > c.applied)", "false"}},
		test:   &unitTest{"./tests/e2e/follow", "TestStandbyThatIsCompactedPastAnImportLoadsAgain"},
	},
	{
		name: "load-trusts-restored-source", rule: "R14",
		change: "A load takes the keys that a restored source has lost for deleted ones.",
		edits:  []edit{{"follow/loading.go", "snapshot.Lineage, err = s.lineageOf(snapshot)", "_, err = s.lineageOf(snapshot)"}},
	},
	{
		name: "restarted-log-unnoticed", rule: "R14",
		change: "A follower does not notice that its source's Raft log has gone back.",
		edits:  []edit{{"follow/restores.go", "m.MostSurplus < *earlier.LogSurplus", "false"}},
		test:   &unitTest{"./tests/e2e/follow", "TestAStandbyKeepsWhatItsRestoredSourceHasLost"},
	},
	{
		name: "incarnation-unnoticed", rule: "R14",
		change: "A follower takes a second restore of a Hawser's backup for the first.",
		edits:  []edit{{"follow/restores.go", "*m.Incarnation != earlier.Incarnation", "false"}},
		test:   &unitTest{"./tests/e2e/follow", "TestAStandbyKeepsWhatAHawserHasLostInASecondRestore"},
	},
	{
		name: "bump-unnoticed", rule: "R14",
		change: "A follower does not look for a bump in its source's snapshot.",
		edits:  []edit{{"follow/restores.go", "if bump > judged {", "if bump < 0 {"}},
		test:   &unitTest{"./tests/e2e/follow", "TestABumpIsFoundInTheSnapshot"},
	},
	{
		name: "abandoned-move-opens", rule: "R19",
		change: "Abandoning a move opens the tenant.",
		edits:  []edit{{"placement/sequencer/moves.go", "old.GetMode() == placementpb.FollowMode_FOLLOW_MODE_PROMOTING &&", "old.ReadOnly() &&"}},
	},
	{
		name: "import-beside-move", rule: "R19",
		change: "Anybody may take over the import of a move.",
		edits:  []edit{{"placement/sequencer/moves.go", "attempt != 0 && attempt == state.Writer", "attempt != 0"}},
	},
	{
		name: "copy-outlives-failure", rule: "R19",
		change: "A move's writer skips a batch whose write has failed.",
		edits:  []edit{{"follow/tenantmove/writer.go", "return fmt.Errorf(\"write the tenant's keys: %w\", err)", "return nil"}},
	},
	{
		name: "import-drops-mod-revisions", rule: "R18",
		change: "An imported key loses the source's mod revision.",
		edits:  []edit{{"mvcc/imports.go", "e.SourceRevision = n.SourceRevision", "e.SourceRevision = 0"}},
	},
	{
		name: "load-replaces-only-copy", rule: "R19",
		change: "A load takes a snapshot that contradicts the tenant's keys.",
		edits:  []edit{{"follow/tenantmove/load.go", "check.copy = c.listing(t, 0)", "check.copy = nil"}},
		test:   &unitTest{"./tests/e2e/follow", "TestMoveInKeepsTheOnlyCopyOfAnEmptiedSource"},
	},
	{
		name: "move-passes-ceiling", rule: "R19",
		change: "A move applies revisions above its ceiling.",
		edits:  []edit{{"follow/tenantmove/ceiling.go", "case revision <= closed.ImportCeiling:", "case true:"}},
		test:   &unitTest{"./tests/e2e/follow", "TestMoveInHaltsAtItsCeiling"},
	},
	{
		name: "early-checkpoint", rule: "R19",
		change: "A writer sets a checkpoint although the tenant may have later changes.",
		edits:  []edit{{"follow/tenantmove/writer.go", "; revision >= c.ahead {", "; true {"}},
	},
	{
		name: "forward-unconfirmed", rule: "R19",
		change: "A server forwards a read without asking whether the tenant is promoted.",
		edits:  []edit{{"proxy/move/gates.go", "if !call.serializable {", "if false {"}},
		test:   &unitTest{"./tests/e2e/follow", "TestMoveInForwardsOnlySerializableReadsWithoutTheSequencer"},
	},
	{
		name: "switch-drops-events", rule: "R19",
		change: "A watcher continues after a promotion without the source's last events.",
		edits:  []edit{{"proxy/move/stream.go", "s.drain(ctx, at.Final)", "s.drain(ctx, 0)"}, {"proxy/move/stream.go", "s.needs(w) <= at.Final", "false"}},
		test:   &unitTest{"./tests/e2e/follow", "TestMoveInFailsNoRequest"},
	},
	{
		name: "cache-survives-switch", rule: "R19",
		change: "A watcher of a range with keys continues after a promotion that gives them new mod revisions.",
		edits:  []edit{{"proxy/move/stream.go", "if len(w.RangeEnd) == 0 || slices", "if true || slices"}},
		test:   &unitTest{"./proxy/move", "TestRangesBeyondTheProbesAreCancelled"},
	},
	{
		name: "fence-without-consent", rule: "R20",
		change: "A tenant's user fences it without root's consent.",
		edits:  []edit{{"internal/tenancy/departure.go", "case !t.Departure.GetAllowed():", "case false:"}},
	},
	{
		name: "tenant-consents-itself", rule: "R20",
		change: "A tenant's user gives root's consent.",
		edits:  []edit{{"placement/sequencer/authchanges.go", "tenancy.IsOwnDepartureStep(c)", "tenancy.IsOwnDepartureStep(c) || tenancy.IsDepartureStep(c)"}},
	},
	{
		name: "release-ignores-token", rule: "R20",
		change: "A follower lifts another's fence of a tenant.",
		edits:  []edit{{"placement/auth/departures.go", "if own {", "if true {"}},
	},
	{
		name: "revoked-consent-unfences", rule: "R20",
		change: "Revoking the consent lifts the fence.",
		edits:  []edit{{"placement/auth/departures.go", "!d.Allowed && !d.Fenced", "!d.Allowed"}},
	},
	{
		name: "fence-keeps-permits", rule: "R20",
		change: "A write of the tenant's user that is in flight passes its fence.",
		edits:  []edit{{"placement/sequencer/auth.go", "u.Tenant == t.Id || u.Tenant == 0", "u.Tenant == 0"}},
	},
	{
		name: "fence-keeps-root-permit", rule: "R20",
		change: "A write of root that is in flight passes a tenant's fence.",
		edits:  []edit{{"placement/sequencer/auth.go", "u.Tenant == t.Id || u.Tenant == 0", "u.Tenant == t.Id"}},
	},
	{
		name: "fenced-leases-expire", rule: "R20",
		change: "The leases of a fenced tenant expire.",
		edits:  []edit{{"placement/sequencer/departures.go", " || o.fenced(o.tenantOf(id))", ""}},
	},
	{
		name: "expiry-passes-fence", rule: "R20",
		change: "A lease that has expired before the fence is revoked behind it.",
		edits:  []edit{{"placement/sequencer/departures.go", "l.Expired() && fence:", "false:"}},
	},
	{
		name: "fenced-tenant-gets-lease", rule: "R20",
		change: "A fenced tenant is granted leases.",
		edits:  []edit{{"placement/sequencer/leaseowners.go", "o.fenced(tenancy.LeaseOwner(q.Lease, q.Tenant))", "false"}},
	},
	{
		name: "fenced-tenant-reads", rule: "R20",
		change: "A fenced tenant's clients see the revisions after its fence.",
		edits:  []edit{{"proxy/guard/fence.go", "return tenancy.Fenced(space.Tenant()) &&", "return false &&"}},
		test:   &unitTest{"./tests/e2e/follow", "TestTenantFenceNeedsConsentAndStopsOnlyThatTenant"},
	},
	{
		name: "neighbour-fails-promotion", rule: "R20",
		change: "A follower takes a neighbour's revision for a write behind the fence.",
		edits:  []edit{{"follow/promote.go", "if a.identity.Host == 0 {", "if true {"}},
		test:   &unitTest{"./tests/e2e/follow", "TestTenantMovesOutWithItsRevisions"},
	},
}
