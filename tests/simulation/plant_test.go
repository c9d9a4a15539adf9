package simulation

import (
	"regexp"
	"testing"
)

// violations says what the checkers must report for each planted bug.
var violations = map[Plant]string{
	AckBeforeSync:              `it changes something|was made by no request|: revision \d+, but client`,
	AppliedIndexWithoutEffects: `it changes something|the answer is`,
	ProgressAheadOfEvents:      `progress at \d+, but .* was not sent`,
	FutureWatchTooEarly:        `from \d+: got \d+: .* want`,
	WatchBackInTime:            `after revision \d+ \(history/W2\)`,
	EventTwice:                 `in two responses`,
	EventsLost:                 `from \d+: got .* want`,
	DeleteLost:                 `want \d+: delete`,
	StaleRead:                  `RangeRequest.*: revision \d+, but client`,
	RevisionTwice:              `but the events of \d+ are`,
	HeadRowStale:               `does not follow create \d+, version|the answer is`,
	HandedOverUndrained:        `was made by no request`,
	OldGrantUsed:               `a granted revision does not grow`,
	VoteBeforeSync:             `a promise is forgotten|votes twice`,
	AppendBeforeSync:           `a promise is forgotten`,
	OldRowsKept:                `nodes \d+ and \d+|versions are left by the compaction`,
	ServedUnresolved:           `RangeRequest.* the answer is`,
	ProposedAgain:              `was made by no request`,
	TruncatedForGood:           `does not come to rest`,
	RenewalIgnored:             `^lease .*(not found|ended)`,
	LeaseRangeMissed:           `leases that nobody renews do not end|was made by no request`,
	OldPermitUsed:              `no state of authentication allows it`,
	TokenKept:                  `with password p\d+ .* no state of authentication allows it`,
	OldReportCounted:           `merge lacks the data of range \d+: it needs`,
	RightErasedEarly:           `merge lacks the data of range \d+: replica: no replica`,
	WideMergeChunk:             `from \d+: got .* want|but .* was not sent`,
	ErasedOnAbsence:            `a promise is forgotten.*has erased replica`,
	ReplicaIDReused:            `(?s)a promise is forgotten.*begins again|votes twice`,
	HistoryAfterErase:          `from \d+: got .* want|but .* was not sent`,
	SplitDuringIntent:          `replica sets differ at one version`,
	ManualSplitAsAutomatic:     `the manual boundary .* was merged away`,
	TornRevision:               `and the source at revision|the answer is|from \d+: got .* want`,
	FenceAdmitsDeletes:         `two writers`,
	PromotedBeforeDrain:        `has lost an acknowledged write`,
	RemovedEarly:               `a change of members does not end`,
	PromotedEarly:              `a change of members does not end: ACTION_REMOVE`,
	ReportedOnPoll:             `replica sets differ: the directory has|a change of members does not end`,
}

// Within how many seeds a planted bug must be found: of one node, and of several, where most
// are found within the first ten.
const (
	plantSeeds        = 12
	clusterPlantSeeds = 100
)

// world returns a run with the features that the bug needs.
func (p Plant) world(seed uint64) Options {
	o := plain(seed)
	switch {
	case !p.ofSeveral():
		o = Case{Seed: seed, Only: true, With: []Feature{singleNode, splits, crashes, longRun}}.options()
		o.mix = evenMix
		o.Steps, o.Answers, o.Clients, o.Keys, o.Faults = 3000, 0, 5, keyCount, seed%4 != 0
	case p.ofMerges(): // No crashes, so that many merges complete. Two nodes live on feeds.
		o = plain(4*seed, merges, leaseUse)
		o.Nodes, o.Replicas, o.Rests = 5, 3, false
	case p == ManualSplitAsAutomatic:
		o = plain(seed, autoSplits)
	case p.ofMoves():
		o = plain(seed, moves, merges)
		o.Steps *= 2
	case p.ofMembers():
		o = plain(seed, memberChanges)
		o.Steps *= 2
	case p.ofFollowing():
		o = plain(seed, followSource)
	}
	switch o.Plant = p; p {
	case OldPermitUsed, TokenKept:
		o.Auth = true
	case HeadRowStale: // It needs many large writes to one key. A split would trip over it first.
		o.LargeValues, o.Faults, o.Splits = true, false, 0
	case AppliedIndexWithoutEffects: // A split would trip over it first.
		o.Splits = 0
	case OldRowsKept: // It needs a compaction that a replica misses, and then a snapshot.
		o.Compactions, o.KeepEntries, o.MaxLogBytes = true, 4, 1
	}
	return o
}

// TestCheckersFindPlantedBugs: a checker that has never caught anything proves
// nothing. Each class of bug in etcd's record that one node can have, and the classic
// ones of several, are put into runs and must be flagged. Those that take hundreds of seeds are
// looked for when many are asked for (HAWSER_SIM_SEEDS).
func TestCheckersFindPlantedBugs(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	for p := NoPlant + 1; p < plants; p++ {
		t.Run(p.String(), func(t *testing.T) {
			if violations[p] == "" {
				t.Fatal("no violation is listed for it")
			}
			want := regexp.MustCompile(violations[p])
			n := uint64(plantSeeds)
			if p.ofSeveral() && !p.ofFollowing() {
				n = clusterPlantSeeds
			}
			if p.rare() {
				if n = number(t, "HAWSER_SIM_SEEDS", 0); n == 0 {
					t.Skip("it takes hundreds of seeds")
				}
			}
			for seed := uint64(1); seed <= n; seed++ {
				// The bug may break something else first. Only its own violation counts.
				_, err := Simulate(p.world(seed))
				if err == nil {
					continue
				}
				if t.Logf("seed %d: %.300v", seed, err); want.MatchString(err.Error()) {
					return
				}
			}
			t.Fatalf("no violation like %q in %d seeds", want, n)
		})
	}
}
