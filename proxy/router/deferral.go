package router

import (
	"errors"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A turn (turns.go) holds back the splits of one router, for a second. A write over several ranges also
// has the sequencer defer the splits and merges of all nodes (R11). It does so only after one has made
// it start over, so a stream of such writes cannot starve them.

// isReshaped reports whether err says that a split or merge came before an attempt's latch or commit.
func isReshaped(err error) bool {
	return isSentBack(err) || errors.Is(err, refusal(placementpb.RefusalReason_REFUSAL_REASON_UNKNOWN_RANGE)) ||
		errors.Is(err, refusal(placementpb.RefusalReason_REFUSAL_REASON_BUSY))
}

// deferReshaping begins or renews the write's deferral over its participants, if it needs one.
func (o *write) deferReshaping(parts []participant) {
	c := &o.contention
	if !c.reshaped {
		return
	}
	if c.deferral == 0 {
		c.deferral = o.r.deferrals.Add(1)
	}
	o.r.sendDeferral(&placementpb.Deferral{Id: c.deferral, Start: parts[0].Range.Start, End: parts[len(parts)-1].Range.End})
}

func (r *Router) sendDeferral(d *placementpb.Deferral) {
	r.cfg.Sequencer.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Deferral{Deferral: d}})
}

// endTurn lets splits and merges go on that wait for the write. next is nil if it may take another turn.
func (o *write) endTurn(next *turn) {
	o.r.turns.end(o.turn.Swap(next))
	if c := &o.contention; c.deferral != 0 {
		o.r.sendDeferral(&placementpb.Deferral{Id: c.deferral, Over: true})
		c.deferral = 0
	}
}
