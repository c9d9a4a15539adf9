package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// stallBusyRange checks the first exception of the availability promise. The sequencer's node dies, and
// a busy range that it led commits nothing any more. The cluster must serve or name its fence, and with
// fast-ranges=off it must serve.
func (o *outage) stallBusyRange() error {
	w := o.w
	canBeFast := w.replicas() >= len(w.remaining())
	if w.stats.Wiped > 0 || !canBeFast && w.rng.IntN(8) > 0 {
		return nil
	}
	if err := w.finishOperations(); err != nil || len(w.remaining()) < 3 {
		return err
	}
	if err := o.recover(); err != nil {
		return err
	}
	off := w.rng.IntN(2) == 0
	if off {
		if err := w.setUntilDone(&placementpb.PlacementRequest{
			Action: placementpb.PlacementRequest_ACTION_SET, Settings: &placementpb.Settings{FastRangesOff: new(true)},
		}); err != nil {
			return err
		}
	}
	old, busy, err := w.busyRangeOnSequencer()
	if err != nil || old != w.sequencer() {
		return err
	}
	if fast := old.core.Placement.FastRanges(); off && len(fast) > 0 {
		return fmt.Errorf("range %d is fast in spite of fast-ranges=off", fast[0].RangeId)
	}
	if w.stalledGroup = busy; w.rng.IntN(3) == 0 {
		if err := w.probeStalledRange(old, busy); err != nil {
			return err
		}
	}
	if err := old.holdDown(); err != nil {
		return err
	}
	if err := w.stepUntil(fmt.Sprintf("a sequencer or a named fence while range %d is stalled (fast-ranges=off: %v)", busy, off), outageSettled+promisedWithin, func() bool {
		named := !off && w.stats.Steps%50 == 0 && slices.ContainsFunc(w.remaining(), (*simNode).reportsFence)
		w.sightings.count(lastingFence, named)
		return named || w.sequencer() != nil
	}); err != nil {
		return err
	}
	w.stalledGroup = 0
	return old.release()
}

// probeStalledRange writes to a range that cannot commit, and then asks its leader on the sequencer's node
// for a latch of no keys. Servers take that as proof that the range is available, so it must wait.
func (w *world) probeStalledRange(n *simNode, rangeID uint64) error {
	d, c := n.core.Router.Directory().ByID(rangeID), w.addClient()
	c.server = n
	for i := 0; d != nil && i < w.keys() && c.op == nil; i++ {
		if d.Span().Contains(keyAt(i)) {
			c.begin(&history.Op{Client: c.id, Put: &pb.PutRequest{Key: keyAt(i), Value: c.value()}})
		}
	}
	err := w.stepFor(tickInterval)
	granted := n.peers.audit.cuts.granted[rangeID]
	if err = errors.Join(err, w.stepFor(2*tickInterval)); err != nil || d == nil || !n.up() { // The leader has proposed it by now.
		return err
	}
	n.core.Ranges.Latch(rangeID, d.Epoch, n.core.Client.NewOwner(), nil, func(a rangepb.LatchAnswer) {
		if a.Err == nil && a.Resolved < granted {
			w.failed(fmt.Errorf("range %d passes a probe at revision %d, although it cannot commit %d", rangeID, a.Resolved, granted))
		}
	})
	return w.stepFor(tickInterval / 2)
}

// busyRangeOnSequencer moves the leader of some range to the sequencer's node, and writes to it there.
func (w *world) busyRangeOnSequencer() (sequencer *simNode, rangeID uint64, err error) {
	if err := w.stepUntil("a sequencer", time.Minute, func() bool { return w.sequencer() != nil }); err != nil {
		return nil, 0, err
	}
	c := w.addClient()
	key, until := c.key(), w.time.now+2*deposalWarmUp
	c.server = w.sequencer()
	rangeID = c.server.core.Router.Directory().Lookup(key).RangeId
	w.gatherLeader(rangeID, c.server)
	return c.server, rangeID, w.stepUntil("writing to a range", time.Minute, func() bool {
		if c.op == nil && c.server.up() && w.time.now >= c.began+deposalPace {
			c.begin(&history.Op{Client: c.id, Put: &pb.PutRequest{Key: key, Value: c.value()}})
		}
		return w.time.now >= until
	})
}

// gatherLeader asks whichever node leads a range to hand it over.
func (w *world) gatherLeader(rangeID uint64, to *simNode) {
	for _, n := range w.nodes {
		if n.up() && n != to {
			n.core.Ranges.Leaders.Transfer(rangeID, to.id(), func(error) {})
		}
	}
}

func (n *simNode) reportsFence() bool {
	if n.down {
		return false
	}
	for _, o := range n.core.Outages.Outages() {
		if o.Reason == "fence" {
			return true
		}
	}
	return false
}

// setUntilDone repeats a change of settings until it succeeds.
func (w *world) setUntilDone(req *placementpb.PlacementRequest) error {
	done, again := false, w.time.now
	return w.stepUntil(fmt.Sprint(req), time.Minute, func() bool {
		if !done && w.time.now >= again {
			again = w.time.now + operatorPatience
			w.set(req, func() { done = true })
		}
		return done
	})
}

// set sends a change of settings through some node, and calls done if it succeeds.
func (w *world) set(req *placementpb.PlacementRequest, done func()) {
	if n := w.pick(); n != nil && n.up() {
		req = proto.CloneOf(req)
		req.Permit = placementpb.Unchecked
		answered := n.asks()
		n.core.Client.Placement(req, func(res *placementpb.PlacementResult, err error) {
			if answered(); err == nil && !res.Refused && res.Outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE {
				done()
			}
		})
	}
}

// stalls reports whether all Raft messages of a group are lost.
func (w *world) stalls(group uint64) bool { return w.stalledGroup != 0 && group == w.stalledGroup }
