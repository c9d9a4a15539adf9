package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// operate checks what an operator needs: the majority is ready, names the lost ranges, and can remove
// a dead member that holds none of them. Snapshots take no time any more.
func (o *outage) operate() error {
	w := o.w
	w.opt.SnapshotRate = 0
	if o.slow != nil { // Under load it may never reach a short log, and is then right to report that.
		w.restsUntil = w.time.now + time.Hour
	}
	var wrong error
	if err := w.stepUntil("reporting the outage", maxSnapshotTime+3*promisedWithin, func() bool {
		if w.stats.Steps%50 == 0 {
			wrong = o.checkReports()
		}
		return w.stats.Steps%50 == 0 && wrong == nil
	}); err != nil {
		return errors.Join(wrong, err)
	}
	if len(o.lost) == 0 || !o.lost[0].held || w.operator == nil || w.pods != nil || w.rng.IntN(2) == 0 ||
		slices.ContainsFunc(o.directory(), func(d *rangepb.RangeDescriptor) bool {
			return !o.hasQuorum(d) && d.ReplicaOn(o.lost[0].id()) != nil
		}) {
		return nil
	}
	w.stats.Sightings[removalInOutage]++
	w.operator.remove(o.lost[0])
	return w.stepUntil("the removal of a dead member", 5*promisedWithin, func() bool { return w.operator.removed == o.lost[0] })
}

// promote adds a learner while ranges are lost. Its promotion may wait a minute for them.
func (o *outage) promote() error {
	w, op := o.w, o.w.operator
	if _, lost := o.divideKeys(); len(lost) == 0 || op == nil || op.doing != "" || w.pods != nil || len(w.remaining()) >= maxMembers {
		return nil
	}
	w.stats.Sightings[promotionInOutage]++
	defer func(lenient bool) { op.lenient = lenient }(op.lenient)
	op.lenient, w.restsUntil = true, w.time.now+time.Hour              // as in etcd, the strict check rejects additions now
	if m := w.mover; m != nil && m.target == 3 && w.rng.IntN(2) == 0 { // The lost ranges then need the learner too.
		m.target++
		if err := w.setUntilDone(&placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_SET, Replicas: uint32(m.target)}); err != nil {
			return err
		}
	}
	op.add(true)
	return w.stepUntil("the promotion of a learner", time.Minute+2*promisedWithin, func() bool { return op.doing == "" })
}

func (o *outage) checkReports() error {
	for _, n := range o.w.remaining() {
		if o.isLost(n) {
			continue
		}
		if load := n.core.NodeLoad(); load.CatchingUp {
			return fmt.Errorf("node %d is not ready, because of the ranges %v of %v", n.index, load.LaggingRanges, o.directory())
		}
	}
	for _, d := range o.directory() {
		if !d.IsQuorum(o.works) && len(d.Voters()) == len(d.Replicas) && o.w.stats.Wiped == 0 &&
			!slices.ContainsFunc(o.w.remaining(), func(n *simNode) bool { return !o.isLost(n) && n.reportsOutageOf(d.RangeId) }) {
			return fmt.Errorf("no member reports that %v is unavailable", d)
		}
	}
	return nil
}

func (n *simNode) reportsOutageOf(rangeID uint64) bool {
	for _, o := range n.core.Outages.Outages() {
		if slices.Contains(o.Ranges, rangeID) {
			return true
		}
	}
	return false
}
