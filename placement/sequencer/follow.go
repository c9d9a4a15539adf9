package sequencer

import (
	"bytes"
	"math"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// following is the rules of a cluster that follows another one, or is fenced (R14). This file has
// its state and the changes of it; ingest.go has what the writer sends.
//
// While either state is read-only, nothing is granted, and the committed bound is R.
type following struct {
	states
	bound     *bound
	drafter   *drafter
	proposals *proposals
	speech    *speech
	changes   *changes
	directory *directory
	leaders   *rangeLeaders

	sequencer interface {
		release()
		endSessions(match func(*node) bool)
	}
	alarms         interface{ noSpace() bool }
	authentication interface{ replacedAll(number uint64) }
	compaction     interface {
		judgeFloor(*placementpb.Floor) placementpb.RefusalReason
		proposeFloors(cmd *placementpb.RaiseFloors, done func())
		proposedBy(barrier uint64)
	}
	registrations interface{ activate(*ledger) }
	leasing       leaseCopies

	// keepFirstRevision is Config.KeepFirstRevision.
	keepFirstRevision bool

	// revision is R with all proposed entries applied, while read-only; otherwise at most R.
	revision int64
	// ingested: data was ingested since the sessions were last ended.
	ingested bool
	// named has the last revision at which a put named a lease. Of other leases it is at most
	// namedBefore.
	named       map[int64]int64
	namedBefore int64
}

func (f *following) startAt(revision int64) {
	f.revision, f.named, f.namedBefore = revision, map[int64]int64{}, revision
}

func (f *following) readOnly() bool {
	return f.proposed.Follow().ReadOnly() || f.committed.Follow().ReadOnly()
}

// defersRaise reports whether the sequencer serves without raising the bound first. A raise would
// move R at the next failover, past revisions that the source has yet to send.
func (f *following) defersRaise() bool {
	return f.readOnly() || f.keepFirstRevision && f.bound.committed == meta.FirstRevision
}

// rejects returns the reason to reject a client's write, or 0. While the mode changes, the writer
// is told to try again (I6).
func (f *following) rejects(m *placementpb.ToSequencer) placementpb.RefusalReason {
	if !f.readOnly() {
		return 0
	}
	switch b := m.Body.(type) {
	case *placementpb.ToSequencer_Grant, *placementpb.ToSequencer_TxnCommit, *placementpb.ToSequencer_LeaseGrant, *placementpb.ToSequencer_LeaseClose:
	case *placementpb.ToSequencer_Compact:
		// The writer copies floors (R17). A load ends with a compaction of its own.
		if s := f.proposed.Follow(); b.Compact.Writer != 0 && b.Compact.Writer == s.GetWriter() && s.Ingests() && s.IncompleteUntil == 0 {
			return 0
		}
	case *placementpb.ToSequencer_Auth:
		if b.Auth.Change == nil {
			return 0
		}
	default:
		return 0
	}
	if f.proposed.Follow().ReadOnly() != f.committed.Follow().ReadOnly() {
		return placementpb.RefusalReason_REFUSAL_REASON_BUSY
	}
	return placementpb.RefusalReason_REFUSAL_REASON_READ_ONLY
}

// asked judges a request. None is judged while a change of the state is undecided.
func (f *following) asked(n *node, r *placementpb.FollowRequest) {
	switch {
	case !proto.Equal(f.proposed.Follow(), f.committed.Follow()):
		f.speech.tell(n, followRefusal(r.Id, placementpb.RefusalReason_REFUSAL_REASON_BUSY))
	case r.Change != nil:
		f.changeState(n, r.Id, r.Change)
	case r.Ingest != nil:
		f.ingest(n, r.Id, r.Ingest)
	case r.ListLeases:
		result := f.status(r.Id)
		f.leasing.describeAll(result)
		f.speech.answerFollow(n, result, f.proposals.newest)
	default:
		f.speech.answerFollow(n, f.status(r.Id), 0)
	}
}

func (f *following) status(id uint64) *placementpb.FollowResult {
	return &placementpb.FollowResult{Id: id, State: f.committed.Follow(), Revision: f.bound.revision(), Compacted: f.committed.Compacted}
}

// followRefusal rejects a request for a reason that passes, or that depends on no state.
func followRefusal(id uint64, reason placementpb.RefusalReason) placementpb.FromSequencerBody {
	return &placementpb.FromSequencer_Follow{Follow: &placementpb.FollowResult{Id: id, Refused: true, Reason: reason}}
}

// refuseForGood rejects a request, and says what the state is.
func (f *following) refuseForGood(n *node, id uint64, reason placementpb.RefusalReason) {
	r := f.status(id)
	r.Refused, r.Reason = true, reason
	f.speech.answerFollow(n, r, f.proposals.newest)
}

// newest is R with all proposed entries applied.
func (f *following) newest() int64 { return max(f.revision, f.bound.revision()) }

// judgeChange returns the reason to reject a change, or 0.
func (f *following) judgeChange(c *placementpb.FollowChange) placementpb.RefusalReason {
	old, next := f.committed.Follow(), c.State
	_, known := placementpb.FollowMode_name[int32(next.GetMode())]
	begins := !old.ReadOnly() && next.ReadOnly() && next.Mode != placementpb.FollowMode_FOLLOW_MODE_FENCED
	switch {
	case next == nil || !known || len(next.Detail) > placementpb.MaxFollowDetailBytes:
		return placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case next.Version != old.GetVersion():
		return placementpb.RefusalReason_REFUSAL_REASON_FOLLOW_CONFLICT
	case next.Writer != 0 && next.Writer != old.GetWriter(),
		c.TakeOver && !next.Ingests(),
		c.Bump < 0 || c.Bump > math.MaxInt64/2-f.newest(),
		c.Bump > 0 && (!old.ReadOnly() || next.ReadOnly()),
		begins && next.Mode != placementpb.FollowMode_FOLLOW_MODE_LOADING && next.Mode != placementpb.FollowMode_FOLLOW_MODE_FOLLOWING:
		return placementpb.RefusalReason_REFUSAL_REASON_INVALID
	case begins && (f.newest() != meta.FirstRevision || !f.leasing.empty()):
		return placementpb.RefusalReason_REFUSAL_REASON_NOT_EMPTY
	case old.GetIncompleteUntil() != 0 && next.Mode != placementpb.FollowMode_FOLLOW_MODE_LOADING && next.Mode != placementpb.FollowMode_FOLLOW_MODE_STOPPED:
		return placementpb.RefusalReason_REFUSAL_REASON_INCOMPLETE
	}
	return 0
}

// changeState proposes the next state, if it replaces the current one.
func (f *following) changeState(n *node, id uint64, c *placementpb.FollowChange) {
	old := f.committed.Follow()
	if by := c.State.GetChangeId(); len(by) > 0 && bytes.Equal(by, old.GetChangeId()) {
		f.speech.answerFollow(n, f.status(id), 0) // a repeat
		return
	}
	if reason := f.judgeChange(c); reason != 0 {
		f.refuseForGood(n, id, reason)
		return
	}
	next := proto.CloneOf(c.State)
	next.Version++
	next.IncompleteUntil, next.LoadedTo, next.BumpedTo = old.GetIncompleteUntil(), old.GetLoadedTo(), old.GetBumpedTo()
	next.FlooredTo = old.GetFlooredTo()
	switch {
	case c.TakeOver:
		next.Writer = next.Version
	case !next.ReadOnly():
		next.Writer = 0
	}
	cmd := &placementpb.FollowCommand{State: next}
	enters := next.ReadOnly() && !old.ReadOnly()
	switch {
	case enters:
		cmd.Revision = f.bound.handOver()
		f.startAt(cmd.Revision)
	case c.Bump > 0:
		f.revision += c.Bump
		cmd.Revision, cmd.Compact, next.BumpedTo = f.revision, f.revision, f.revision
	}
	f.propose(n, id, cmd)
	if enters {
		f.sequencer.release() // what waits for the bound must not raise it again
	}
}

// propose adds an entry, whose request is answered when it is applied. Leases and a transaction may still be added to it.
func (f *following) propose(n *node, id uint64, cmd *placementpb.FollowCommand) {
	by, wasReadOnly := askerOf(n, id), f.readOnly()
	drafted := &placementpb.FollowCommand{State: cmd.State, Compact: cmd.Compact, Auth: cmd.Auth, FormerFloors: cmd.FormerFloors}
	f.drafter.draft(&placementpb.MetaCommand_Follow{Follow: drafted})
	barrier := f.proposals.propose(&placementpb.MetaCommand_Follow{Follow: cmd}, func() { f.applied(by, cmd, wasReadOnly) })
	if cmd.Compact != 0 {
		f.compaction.proposedBy(barrier)
	}
}

// applied takes a committed entry. Only now does R rise, so that it never falls at a failover.
func (f *following) applied(by asker, cmd *placementpb.FollowCommand, wasReadOnly bool) {
	if cmd.Revision != 0 {
		f.bound.load(cmd.Revision)
	}
	// A cut goes out before the answer, so that the asking node knows what it has changed.
	if cmd.Transaction == nil || cmd.Compact != 0 || cmd.Auth != nil || cmd.State != nil {
		f.changes.publish()
	}
	f.changes.now = true
	if cmd.Auth != nil {
		f.authentication.replacedAll(f.changes.newest)
		f.changes.floors.add(f.changes.newest, cmd.FormerFloors...)
	}
	result := &placementpb.FollowResult{Id: by.id}
	if cmd.State != nil {
		if cmd.State.ReadOnly() != wasReadOnly {
			f.leasing.restart(!f.committed.Follow().ReadOnly())
		}
		if !f.readOnly() && f.ingested {
			// An ingest takes no latch, so evaluated writes and latches may rest on values that it has replaced.
			f.sequencer.endSessions(func(*node) bool { return true })
			f.ingested = false
			return // the request is repeated in the next session
		}
		result = f.status(by.id)
	}
	f.speech.replyInOrder(by.node, f.speech.toSession(by.session, &placementpb.FromSequencer_Follow{Follow: result}), 0)
}

// lowerMarks lowers the marks of an undecided ingest to R.
func (f *following) lowerMarks(cut *placementpb.Cut) {
	if f.revision > cut.Revision {
		for _, m := range cut.Marks {
			m.Revision = min(m.Revision, cut.Revision)
		}
	}
}
