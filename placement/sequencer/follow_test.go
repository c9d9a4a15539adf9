package sequencer

import (
	"fmt"
	"testing"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	modeNone      = placementpb.FollowMode_FOLLOW_MODE_NONE
	modeFollowing = placementpb.FollowMode_FOLLOW_MODE_FOLLOWING
	modeFenced    = placementpb.FollowMode_FOLLOW_MODE_FENCED
)

// followWorld is a mergeWorld at cluster version 3. Ranges 1 and 2 are open, and range 3 is inactive.
type followWorld struct{ *mergeWorld }

func newFollowWorld(t testing.TB) followWorld {
	w := followWorld{newMergeWorld(t)}
	w.seq.HandOver() // back to revision 1
	w.settle()
	w.seq.cfg.KeepFirstRevision, w.seq.following.keepFirstRevision = true, true
	w.seq.Resume()
	w.resubscribe()
	return w
}

func (w followWorld) resubscribe() {
	for id := uint64(1); id <= 3; id++ {
		w.send(id, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Subscribe{Subscribe: &placementpb.Subscribe{MaxVersion: 7, StoredVersion: 7}}})
	}
	w.register(1)
	w.register(2)
}

func (w followWorld) failOver() {
	w.lead()
	w.resubscribe()
}

// ask returns the answer, or nil if there is none yet.
func (w followWorld) ask(r *placementpb.FollowRequest) *placementpb.FollowResult {
	w.heard = nil
	w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Follow{Follow: r}})
	return lastHeard(w.mergeWorld, (*placementpb.FromSequencer).GetFollow)
}

func (w followWorld) changeTo(mode placementpb.FollowMode) *placementpb.FollowRequest {
	version := w.state.Follow().GetVersion()
	return &placementpb.FollowRequest{Change: &placementpb.FollowChange{
		State: &placementpb.FollowState{Version: version, Mode: mode, ChangeId: fmt.Append(nil, version)}, TakeOver: mode == modeFollowing}}
}

// ingest writes the revision after another in each of the ranges.
func (w followWorld) ingest(after int64, ranges ...uint64) *placementpb.FollowResult {
	in := &placementpb.Ingest{Writer: w.state.Follow().Writer, After: after, Through: after + 1}
	for _, id := range ranges {
		in.Participants = append(in.Participants, &placementpb.Participant{RangeId: id, Epoch: 1, Steps: []*placementpb.Step{{Revision: after + 1, Effects: []byte{1}}}})
	}
	return w.ask(&placementpb.FollowRequest{Ingest: in})
}

func (w followWorld) commit() {
	w.holding = false
	w.settle()
}

func (w followWorld) wantReason(what string, got interface {
	GetReason() placementpb.RefusalReason
}, want string) {
	w.t.Helper()
	if got.GetReason().String() != "REFUSAL_REASON_"+want {
		w.t.Fatalf("%s: %v, want %s", what, got, want)
	}
}

func TestUndecidedIngestIsInvisible(t *testing.T) {
	w := newFollowWorld(t)
	w.ask(w.changeTo(modeFollowing))
	w.wantReason("an inactive range", w.ingest(1, 1, 3), "BUSY")
	w.holding = true
	if res := w.ingest(1, 1, 3); res != nil {
		t.Fatalf("answered before the commit: %v", res)
	}
	w.resubscribe()
	cut := lastHeard(w.mergeWorld, (*placementpb.FromSequencer).GetCut)
	if cut.Revision != 1 || cut.Marks[0].Revision != 1 || cut.Marks[2].Revision != 1 {
		t.Fatalf("cut %v", cut)
	}
	w.failOver()
	for range 2 { // the second is a repeat
		if res := w.ingest(1, 1, 3); res == nil || res.Refused || w.state.Bound != 2 || len(w.state.Range(1).Decided) != 1 {
			t.Fatalf("answer %v, bound %d", res, w.state.Bound)
		}
	}
	w.failOver()
	if got := w.register(3); got.R0 != 2 || len(got.Decided) != 1 || w.state.Bound != 2 {
		t.Fatalf("the range that was inactive gets %v; bound %d", got, w.state.Bound)
	}
}

// A reader waits for min(R, m). If a failover leaves the range inactive, it never resolves more than
// its stored m.
func TestIngestWaitsForTheActivation(t *testing.T) {
	for _, activator := range []string{"the ingest", "a registration"} {
		t.Run(activator, func(t *testing.T) {
			w := newFollowWorld(t)
			w.ask(w.changeTo(modeFollowing))
			w.ingest(1, 1)
			awaited := func() int64 {
				w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Query{Query: &placementpb.Query{
					Ranges: []*placementpb.RangeEpoch{{RangeId: 3, Epoch: 1}}, Permit: placementpb.Unchecked}}})
				a := lastHeard(w.mergeWorld, (*placementpb.FromSequencer).GetQuery)
				return min(a.Revision, a.Marks[0])
			}
			if w.holding = true; activator == "a registration" {
				w.register(3)
			}
			first, second := w.ingest(2, 1, 3), w.ingest(2, 1, 3)
			before := awaited()
			if w.failOver(); before > awaited() {
				t.Fatalf("a reader waits for revision %d of a range that stays inactive at %d", before, awaited())
			}
			w.wantReason("before the activation", first, "BUSY")
			w.wantReason("while it is undecided", second, "BUSY")
			w.wantReason("with the next sequencer", w.ingest(2, 1, 3), "BUSY")
			if res := w.ingest(2, 1, 3); res == nil || res.Refused || awaited() != 3 {
				t.Fatalf("after the activation: %v, and a reader waits for %d", res, awaited())
			}
		})
	}
}

func TestRejectedWriteLeavesAClusterEmpty(t *testing.T) {
	for _, reason := range []string{"LEASE_NOT_FOUND", "NO_SPACE"} {
		t.Run(reason, func(t *testing.T) {
			w := newFollowWorld(t)
			if reason == "NO_SPACE" {
				alarm := &placementpb.Alarm{Kind: int32(placementpb.AlarmKind_ALARM_KIND_NOSPACE), MemberId: 1}
				w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Alarm{Alarm: &placementpb.AlarmRequest{Action: placementpb.AlarmAction_ALARM_ACTION_RAISE, Alarm: alarm}}})
			}
			w.wantReason("the write", w.grant(1, 7, 8).Refusals[0], reason)
			w.failOver()
			if res := w.ask(w.changeTo(modeFollowing)); res.Refused || res.Revision != 1 {
				t.Fatalf("following begins with %v", res)
			}
		})
	}
}

func TestOneAcceptedWriteRaisesTheBound(t *testing.T) {
	for _, rejected := range [][]uint32{{0, 0}, {1, 1}} {
		w := newFollowWorld(t)
		w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{Grant: &placementpb.GrantRequest{
			RangeId: 1, Epoch: 1, Term: 1, Count: 2, Permit: placementpb.Unchecked, Leases: []int64{7, 8}, LeaseWrites: rejected}}})
		if g := lastHeard(w.mergeWorld, (*placementpb.FromSequencer).GetGrant); g.First != 2 || len(g.Refusals) != 1 {
			t.Fatalf("with unknown leases in the writes %v: %v", rejected, g)
		}
	}
}

func TestHandOverKeepsAProposedIngest(t *testing.T) {
	w := newFollowWorld(t)
	w.ask(w.changeTo(modeFollowing))
	w.holding = true
	w.ingest(1, 1)
	w.seq.HandOver()
	w.commit()
	w.seq.Resume()
	if res := w.ask(&placementpb.FollowRequest{}); res.GetRevision() != 2 || w.state.Bound != 2 {
		t.Fatalf("status %v, bound %d", res, w.state.Bound)
	}
}

func TestFenceRejectsWhatWaitsForTheBound(t *testing.T) {
	w := newFollowWorld(t)
	w.holding = true
	if g := w.grant(1); g != nil {
		t.Fatalf("granted beyond the bound: %v", g)
	}
	w.ask(w.changeTo(modeFenced))
	w.wantReason("while the fence is undecided", lastHeard(w.mergeWorld, (*placementpb.FromSequencer).GetGrant), "BUSY")
	w.commit()
	w.wantReason("under the fence", w.grant(1), "READ_ONLY")
	if w.failOver(); w.state.Bound != 1 {
		t.Fatalf("bound %d", w.state.Bound)
	}
	w.holding = true
	w.ask(w.changeTo(modeNone))
	w.wantReason("while the release is undecided", w.grant(1), "BUSY")
	w.commit()
	if g := w.grant(1); g.First != 2 {
		t.Fatalf("after the release: %v", g)
	}
}

func TestPromotionVoidsWhatWasEvaluatedBeforeAnIngest(t *testing.T) {
	w := newFollowWorld(t)
	w.ask(w.changeTo(modeFollowing))
	w.ingest(1, 1)
	promote := w.changeTo(modeNone)
	w.ask(promote)
	if g := w.grant(1); g != nil {
		t.Fatalf("a request of the old session gets %v", g)
	}
	w.resubscribe()
	if res := w.ask(promote); res.Refused || res.State.ReadOnly() || res.Revision != 2 {
		t.Fatalf("the repeat gets %v", res)
	}
	if g := w.grant(1); g.First != 3 {
		t.Fatalf("in the new session: %v", g)
	}
}

func TestIngestWaitsForReportsAndMerges(t *testing.T) {
	w := newFollowWorld(t)
	w.ask(w.changeTo(modeFollowing))
	after := int64(1)
	for ; after <= maxUnreported+1; after++ {
		w.wantReason("within the backlog", w.ingest(after, 1), "UNSPECIFIED")
	}
	w.wantReason("beyond the backlog", w.ingest(after, 2, 1), "BUSY")
	w.send(1, &placementpb.ToSequencer{Body: &placementpb.ToSequencer_Report{Report: &placementpb.Report{RangeId: 1, MetaIndex: w.state.Range(1).Decided[0].MetaIndex}}})
	w.wantReason("after a report", w.ingest(after, 2, 1), "UNSPECIFIED")

	w.start()
	w.answer(1, 2, 3)
	w.wantReason("a frozen range", w.ingest(after+1, 2), "BUSY")
	w.answer(1, 2, 3)
	w.wantReason("a merged range", w.ingest(after+1, 2), "STALE_EPOCH")
	w.wantReason("a gap", w.ingest(after+5, 3), "INVALID")
}
