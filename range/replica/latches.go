package replica

import (
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// systemReserve is how many latches of lease expiries and probes a queue takes that clients have
// filled. It exceeds the expiries that the sequencer has under way.
const systemReserve = 256

// handleLatch takes a latch in (R7). Its spans count as touched from its
// arrival on: writes that come later stay behind it.
func (l *leader) handleLatch(latch *Latch) {
	q := newLatchRequest(latch)
	if err := l.admit(q); err != nil {
		latch.Refuse(err)
		return
	}
	if l.requests.latches[q.owner] != nil {
		latch.Refuse(fmt.Errorf("%w: range %d: a second latch of owner %v", ErrDropped, l.rangeID, q.owner))
		return
	}
	l.enter(q)
	if q.blocker != nil && !l.requests.ages.mayWait(latch.Owner) {
		l.requests.refuse(q, fmt.Errorf("%w: range %d: the latch would have to wait", ErrDropped, l.rangeID))
	}
}

// settle is a latch's turn: nothing in the queue touches its spans any more, and
// nothing will while it is here. What the log holds of them must be applied, so that the
// values which its owner reads are committed. A latch of nothing asks whether the range commits,
// and waits for the whole log.
func (l *leader) settle(q *request) {
	if q.latch.Epoch != l.proposals.desc.Epoch {
		// The sequencer (S) would refuse a commit that names another epoch.
		l.requests.refuse(q, staleEpoch(l.rangeID, l.proposals.desc))
		return
	}
	q.stage = stageSettling
	q.after, q.afterSeq = 0, 0
	if len(q.accesses) == 0 {
		q.afterSeq = l.proposals.nextSeq - 1 // A deposit raises no revision.
	}
	if len(q.accesses) == 0 || slices.ContainsFunc(q.accesses, func(a mvcc.Access) bool { return l.proposals.overlay.Touches(a.Start, a.End) }) {
		q.after = l.proposals.revision
	}
	l.settling = append(l.settling, q)
}

// giveLatches gives the latches whose time has come.
func (l *leader) giveLatches() {
	if l.transfer.under() {
		return // they would keep the range here
	}
	if len(l.settling) == 0 || !l.reg.latchesOpen(l.proposals.visibleSeq) {
		return
	}
	visible := l.state.visible
	l.settling = slices.DeleteFunc(l.settling, func(q *request) bool {
		// A split may raise the epoch without raising the revision.
		if q.stage == stageSettling && visible.resolved >= q.after && l.proposals.visibleSeq >= q.afterSeq && visible.desc.Epoch >= q.latch.Epoch {
			q.stage = stageLatched
			q.e = l.reg.e
			q.arrived = l.tick
			q.latch.Done(rangepb.LatchAnswer{Term: l.term, Session: l.reg.session, Epoch: l.proposals.desc.Epoch})
		}
		return q.stage != stageSettling
	})
}

// handleUnlatch is the owner's own word: it has sent no commit and never will.
func (l *leader) handleUnlatch(u *Unlatch) {
	if q := l.requests.latches[deposit.OwnerOf(u.Owner)]; q != nil && l.fault == nil {
		l.requests.refuse(q, ErrAborted)
	}
}

// handleSequencerUnlatch is S's word that the owner's latch is over without
// effects here. Only the S of the latch's epoch may say so (R7); a latch that is not
// given yet holds nothing that a commit could name, so it may go, too.
func (l *leader) handleSequencerUnlatch(e uint64, u *placementpb.Unlatch) {
	q := l.requests.latches[deposit.OwnerOf(u.Owner)]
	if q == nil || q.stage == stageLatched && q.e != e {
		return
	}
	l.requests.refuse(q, ErrAborted)
}

// askAboutSilent asks S to abort the owners of latches that are held for long:
// their coordinators may be gone (R7). S answers with the decision, if there is
// one, or else Unlatch. An owner whose node is not heard gets less time: others wait for
// its latches, hold some themselves, and would be taken for silent next.
func (l *leader) askAboutSilent() {
	if len(l.requests.latches) == 0 || l.reg.phase != regOpen {
		return
	}
	var unheard []uint64 // nodes
	for q := range l.requests.live.all {
		if q.stage != stageLatched || l.tick < q.arrived+uint64(l.limits.RetryTicks) {
			continue
		}
		node := q.latch.Owner.GetNodeId()
		heard := l.election.hears(node)
		if heard && l.tick < q.arrived+uint64(l.limits.SilentTicks) {
			continue
		}
		if !heard && !slices.Contains(unheard, node) {
			unheard = append(unheard, node)
		}
		q.arrived = l.tick
		l.log.Info("transaction has held a latch too long; requesting an abort", zap.Any("owner", q.owner))
		abort := &placementpb.TxnAbort{Owner: q.latch.Owner, RangeId: l.rangeID}
		l.reg.send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_TxnAbort{TxnAbort: abort}})
	}
	for _, node := range unheard {
		l.requests.dropWaitingLatches(node)
	}
}
