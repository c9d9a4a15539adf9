package simulation

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
)

// Plant is a bug that is put into a run to show that the checkers find it: one
// for each class in etcd's record that one node can have (the number is
// etcd's issue), and some that only a cluster has.
type Plant int

// The planted bugs.
const (
	NoPlant Plant = iota
	// AckBeforeSync: 14370.
	AckBeforeSync
	// AppliedIndexWithoutEffects: 13766, and the 3.5 inconsistency.
	AppliedIndexWithoutEffects
	// ProgressAheadOfEvents: 15220.
	ProgressAheadOfEvents
	// FutureWatchTooEarly: 20221.
	FutureWatchTooEarly
	// WatchBackInTime: 15271.
	WatchBackInTime
	// EventTwice: 17247.
	EventTwice
	// EventsLost: 17529.
	EventsLost
	// DeleteLost: 18089 and 19179.
	DeleteLost
	// StaleRead: 20418.
	StaleRead
	// RevisionTwice: 17780, a revision that goes back.
	RevisionTwice
	// HeadRowStale: a head row names a key's newest version and describes the one before.
	HeadRowStale
	// HandedOverUndrained: the leader of a range hands it over with writes in its hands, and
	// sends them back as if nothing had come of them. etcd has but one group, and no number.
	HandedOverUndrained
	// OldGrantUsed: a leader gives a write the revision that a deposed sequencer granted.
	OldGrantUsed
	// VoteBeforeSync: a replica votes before its disk knows of the vote.
	VoteBeforeSync
	// AppendBeforeSync: a replica acknowledges entries before its disk has them.
	AppendBeforeSync
	// OldRowsKept: a snapshot leaves versions that the replica had before.
	OldRowsKept
	// ServedUnresolved: a replica is read before it has resolved m (R5).
	ServedUnresolved
	// ProposedAgain: a write whose fate is not known is sent once more.
	ProposedAgain
	// TruncatedForGood: logs are cut although a replica needs them, and there are no
	// snapshots.
	TruncatedForGood
	// RenewalIgnored: a lease that was renewed expires as if it had not been (R8).
	RenewalIgnored
	// LeaseRangeMissed: who revokes a lease does not look for its keys in one of the ranges
	// that have some, as if the range had not been put on record before the grant (R8).
	LeaseRangeMissed
	// OldPermitUsed: a request is done that was checked under an old auth revision (R9).
	OldPermitUsed
	// TokenKept: a token outlives the password that it was given for (etcd/A3).
	TokenKept
	// OldReportCounted: a replica's report from before the freeze counts for it (R11).
	OldReportCounted
	// RightErasedEarly: a replica is erased when a merge takes its range out of the directory (R11).
	RightErasedEarly
	// WideMergeChunk: a feed names the merged span for revisions before the merge (R6).
	WideMergeChunk
	// ErasedOnAbsence: a node erases a replica that an old directory does not list (R12).
	ErasedOnAbsence
	// ReplicaIDReused: a replica is erased, and returns under the same id (R12).
	ReplicaIDReused
	// HistoryAfterErase: a node reads the history of a range that it has erased from its own index (R6).
	HistoryAfterErase
	// SplitDuringIntent: a split copies replicas that a move has changed since (R12).
	SplitDuringIntent
	// ManualSplitAsAutomatic: the planner may merge a boundary that a client has set.
	ManualSplitAsAutomatic
	// TornRevision: a follower takes the first part of a revision for all of it (R14).
	TornRevision
	// FenceAdmitsDeletes: a fenced source still deletes keys and expires leases, so there are two writers.
	FenceAdmitsDeletes
	// PromotedBeforeDrain: a promotion ends at the last revision that has arrived, not at the source's.
	PromotedBeforeDrain
	// RemovedEarly: a member's disk is wiped as soon as its removal has begun (R12).
	RemovedEarly
	// PromotedEarly: a learner counts as a voter as soon as its promotion has begun (R12).
	PromotedEarly
	// ReportedOnPoll: a leader reports a replica change that it has not committed (R12).
	ReportedOnPoll
	plants
	// What follows is found by tests of its own.

	// ConfirmedByOldRound: the sequencer takes the answer to an earlier round for that to the
	// newest, so that it answers what came after the round began (R1). The answer must be
	// under way for as long as an election.
	ConfirmedByOldRound
	// TermNotChecked: a node takes the answer of a sequencer although it has voted for another
	// (R1).
	TermNotChecked
	// LeaderNotForgotten: a replica does not vote for another while it knows of a leader that
	// is gone. It only costs time.
	LeaderNotForgotten
	// ForgottenByFeed: a node compacts as far as remote feeds have come, while a replica catches up (R9).
	ForgottenByFeed
	// NoRelay: traffic stays on a link that is cut.
	NoRelay
	// MergedOnMajority: a merge does not wait for one of the replicas (R11).
	MergedOnMajority
	// LeasePairByRangeID: a lease's pair from before a merge counts for the merged range (R8).
	LeasePairByRangeID
	// FenceReportedEarly: a fast range counts as closed before a later term has committed (R13).
	FenceReportedEarly
	// WitnessIgnoresTerm: a voter that follows a newer sequencer vouches for an older one (R1).
	WitnessIgnoresTerm
	// OldProbeCounted: witnesses from before a request arrived confirm its answer (R1).
	OldProbeCounted
	// UnorderedLatchWaits: a latch that is requested out of key order waits for its turn (R7).
	UnorderedLatchWaits
	// AlarmNeverDisarmed: a request to disarm an alarm is answered and has no effect (etcd/MA1).
	AlarmNeverDisarmed
	// SilenceMeansNoCluster: a node of --join that does not answer counts as one without data.
	SilenceMeansNoCluster
)

// rare says that the bug takes hundreds of seeds to be found.
func (p Plant) rare() bool {
	switch p {
	case VoteBeforeSync, OldRowsKept, ManualSplitAsAutomatic:
		return true
	}
	return false
}

// ofSeveral says that the bug needs several nodes.
func (p Plant) ofSeveral() bool { return p >= HandedOverUndrained }

// ofMerges says that the bug needs merges.
func (p Plant) ofMerges() bool { return p >= OldReportCounted && p <= WideMergeChunk }

// ofMoves says that the bug needs moves.
func (p Plant) ofMoves() bool { return p >= ErasedOnAbsence && p <= SplitDuringIntent }

// ofFollowing says that the bug needs a source.
func (p Plant) ofFollowing() bool { return p >= TornRevision && p <= PromotedBeforeDrain }

// ofMembers says that the bug needs changes of members.
func (p Plant) ofMembers() bool { return p >= RemovedEarly && p < plants }

func (p Plant) String() string {
	return [...]string{"none", "acknowledged before the sync (14370)", "applied index without effects (13766)",
		"progress ahead of events (15220)", "future watch too early (20221)", "watch back in time (15271)",
		"event twice (17247)", "events lost (17529)", "delete event lost (18089, 19179)", "stale read (20418)",
		"revision twice (17780)", "head row is stale", "range handed over undrained",
		"old grant used", "vote before the sync", "append acknowledged before the sync",
		"old rows kept by a snapshot", "served before m is resolved", "proposed again", "truncated for good",
		"renewal ignored", "range missed by a revoke", "permission checked under an old auth revision",
		"token kept over a change of the password",
		"old merge report counted", "right replica erased early", "wide merge chunk",
		"erased on absence", "replica id reused", "history read after erase", "split during an intent",
		"manual split taken for an automatic one",
		"torn revision", "two writers", "promotion before the drain",
		"removal answered early", "promotion answered early", "replica change reported on the poll",
		plants:              "none of them",
		ConfirmedByOldRound: "confirmed by an old round", TermNotChecked: "term not checked", LeaderNotForgotten: "a leader that is gone not forgotten",
		ForgottenByFeed: "forgotten by remote feed", NoRelay: "no relay", MergedOnMajority: "merged on a majority", LeasePairByRangeID: "lease pair tested by range id",
		FenceReportedEarly: "fence reported early", WitnessIgnoresTerm: "witness ignores its term", OldProbeCounted: "old probe counted",
		AlarmNeverDisarmed:    "alarm is never disarmed",
		SilenceMeansNoCluster: "silence means no cluster",
		UnorderedLatchWaits:   "unordered latch waits"}[p]
}

// dropEffects takes the versions and events out of a batch that carries an
// applied state, and leaves the rest.
func dropEffects(b *pebble.Batch) error {
	type row struct {
		kind       pebble.InternalKeyKind
		key, value []byte
	}
	var kept []row
	dropped := false
	r := b.Reader()
	for {
		kind, key, value, ok, err := r.Next()
		if err != nil {
			return err
		}
		if !ok {
			break
		}
		if kind != pebble.InternalKeyKindLogData && (key[0] == durable.VersionPrefix || key[0] == durable.EventPrefix) {
			dropped = true
			continue
		}
		kept = append(kept, row{kind, append([]byte(nil), key...), append([]byte(nil), value...)})
	}
	if !dropped {
		return nil
	}
	b.Reset()
	for _, r := range kept {
		var err error
		switch r.kind {
		case pebble.InternalKeyKindSet:
			err = b.Set(r.key, r.value, nil)
		case pebble.InternalKeyKindDelete:
			err = b.Delete(r.key, nil)
		case pebble.InternalKeyKindLogData:
			err = b.LogData(r.key, nil)
		default:
			err = fmt.Errorf("a batch with effects has a row of kind %v", r.kind)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// beforeCommit plants what goes wrong at the engine.
func (w *world) beforeCommit(b *pebble.Batch) error {
	if w.opt.Plant == AppliedIndexWithoutEffects && w.rng.IntN(40) == 0 {
		return dropEffects(b)
	}
	return nil
}

// corruptAnswer plants what goes wrong in answers.
func (c *simClient) corruptAnswer(answer proto.Message) proto.Message {
	w := c.w
	switch w.opt.Plant {
	case StaleRead:
		// An old leader answers from its state.
		if r, ok := answer.(*pb.RangeResponse); ok && c.op.Range.Revision == 0 && !c.op.Range.Serializable {
			for _, old := range c.stale {
				if proto.Equal(old.request, c.op.Range) {
					return proto.CloneOf(old.answer)
				}
			}
			c.stale = append(c.stale, staleRead{request: c.op.Range, answer: r})
		}
	case RevisionTwice:
		if r, ok := answer.(*pb.PutResponse); ok && w.rng.IntN(20) == 0 && r.Header.Revision > 2 {
			r.Header.Revision--
		}
	}
	return answer
}

// staleRead is a read and what it was answered.
type staleRead struct {
	request *pb.RangeRequest
	answer  *pb.RangeResponse
}

// corruptWatch plants what goes wrong on a watch: it returns what the client
// gets instead.
func (wt *simWatch) corruptWatch(resp *pb.WatchResponse) []*pb.WatchResponse {
	w := wt.c.w
	if wt.truth || resp.Created || resp.Canceled {
		return []*pb.WatchResponse{resp}
	}
	same := []*pb.WatchResponse{resp}
	switch w.opt.Plant {
	case ProgressAheadOfEvents:
		if len(resp.Events) > 0 {
			return []*pb.WatchResponse{{Header: resp.Header}, resp}
		}
	case FutureWatchTooEarly:
		if len(resp.Events) > 0 && wt.future {
			wt.future = false
			early := proto.CloneOf(resp)
			for _, e := range early.Events {
				e.Kv.ModRevision = wt.From - 1
			}
			return []*pb.WatchResponse{early, resp}
		}
	case WatchBackInTime:
		if len(resp.Events) > 0 {
			old := wt.before
			wt.before = resp
			if old != nil && w.rng.IntN(3) == 0 {
				return []*pb.WatchResponse{resp, old}
			}
		}
	case EventTwice:
		if len(resp.Events) > 0 && w.rng.IntN(10) == 0 {
			return []*pb.WatchResponse{resp, resp}
		}
	case EventsLost:
		if len(resp.Events) > 0 && w.rng.IntN(10) == 0 {
			return nil
		}
	case DeleteLost:
		kept := proto.CloneOf(resp)
		kept.Events = nil
		for _, e := range resp.Events {
			if e.Type != mvccpb.Event_DELETE {
				kept.Events = append(kept.Events, e)
			}
		}
		if len(resp.Events) > 0 && len(kept.Events) == 0 {
			return nil
		}
		return []*pb.WatchResponse{kept}
	}
	return same
}
