package simulation

import (
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/deposit"
	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/raftlog"
	"github.com/hawser-kv/hawser/range/replica"
)

// depositAudit checks that a commit refers only to committed deposits (I9), and that none stays for ever.
type depositAudit struct {
	// decided has the deposits that some replica has applied, and whether a decision has referred to each.
	decided map[depositID]bool
}

type depositID struct {
	rangeID uint64
	owner   deposit.Owner
}

// writing takes a row that a node is about to commit, which may be a deposit.
func (a *depositAudit) writing(n *simNode, key []byte) error {
	group, kind, ok := splitGroupKey(key)
	if !ok || kind != durable.KindState || group == durable.MetaGroupID {
		return nil
	}
	number := func(i int) uint64 { return binary.BigEndian.Uint64(key[groupKindAt+1+8*i:]) }
	id := depositID{group, deposit.Owner{Node: number(0), Session: number(1), Number: number(2)}}
	if _, known := a.decided[id]; !known {
		a.decided[id] = false
	}
	return nil
}

// referredBy returns the deposit that a range's encoded effects refer to, if they do.
func referredBy(rangeID uint64, effects []byte) (id depositID, ok bool) {
	r, err := deposit.DecodeReference(effects)
	return depositID{rangeID, r.Owner}, err == nil
}

// commit takes a commit when its coordinator sends it.
func (a *depositAudit) commit(w *world, commit *placementpb.TxnCommit) {
	for _, p := range commit.Participants {
		id, refers := referredBy(p.RangeId, p.Effects)
		if _, applied := a.decided[id]; refers && !applied {
			w.failed(fmt.Errorf("a commit refers to the deposit %v, which no replica has applied (I9)", id))
		}
	}
}

// decision takes a decided entry when a sequencer sends it, and reports whether it refers to a deposit.
func (a *depositAudit) decision(w *world, d *placementpb.Decided) (refers bool) {
	for _, step := range append([]*placementpb.Step{{Effects: d.GetTxn().GetEffects()}}, d.GetTxn().GetSteps()...) {
		if id, ok := referredBy(d.RangeId, step.Effects); ok {
			w.sightings.count(decidedDeposit, !a.decided[id])
			a.decided[id], refers = true, true
		}
	}
	return refers
}

// awaitDiscards waits until the newest replica of each range has no deposit. One that was away when its
// range was quiesced keeps them until the range wakes.
func (w *world) awaitDiscards() error {
	if w.auditor == nil {
		return nil
	}
	left := 0
	err := w.quiesce(func() bool {
		var err error
		left, err = w.depositsLeft()
		w.failedIf(err)
		return left == 0
	})
	if err != nil {
		return fmt.Errorf("%d deposits are neither decided nor discarded (R7): %w", left, err)
	}
	for _, decided := range w.auditor.deposits.decided { // in any order: they are counted
		w.sightings.count(discardedDeposit, !decided)
	}
	return nil
}

func (w *world) depositsLeft() (left int, err error) {
	newest, held := map[uint64]uint64{}, map[uint64]int{}
	for _, n := range w.remaining() {
		if n.down {
			continue
		}
		ids, err := replica.List(n.core.DB)
		if err != nil {
			return 0, err
		}
		for _, id := range ids {
			applied, err := raftlog.ReadApplied(n.core.DB, id)
			if err != nil {
				return 0, err
			}
			set, err := deposit.Load(n.core.DB, id)
			if err != nil {
				return 0, err
			}
			if applied.Index > newest[id] {
				left += len(set.Owners()) - held[id]
				newest[id], held[id] = applied.Index, len(set.Owners())
			}
		}
	}
	return left, nil
}

// appendDeposits appends the owners of a replica's deposits to its applied state, for a comparison.
func appendDeposits(state []byte, db pebble.Reader, group uint64) ([]byte, error) {
	if group == durable.MetaGroupID {
		return state, nil
	}
	set, err := deposit.Load(db, group)
	return fmt.Append(state[:len(state):len(state)], set.Owners()), err
}
