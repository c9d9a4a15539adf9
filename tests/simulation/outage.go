package simulation

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

const (
	// outageNoticed is when the servers know of an outage: connections have ended and elections begun.
	// Until outageSettled a write may still meet a leader that is cut off.
	outageNoticed = 2 * electionTimeout
	outageSettled = 6 * electionTimeout
	// probingLasts is for how long probes begin.
	probingLasts = 5 * time.Second
	// minAbsence lets the others notice that a survivor is away, so that no range stays fast (R13).
	minAbsence = 3 * time.Second
	// slowLinkDelay is how late a slow minority gets Raft's messages.
	slowLinkDelay = 300 * time.Millisecond
	// keepaliveNotices is within what time gRPC ends a connection that has fallen silent.
	keepaliveNotices = 15 * time.Second
	// busyPace separates the writes that keep a range ahead of the slow node.
	busyPace = slowLinkDelay / 6
	// herdLeases exceeds the expirations that the sequencer has under way.
	herdLeases = 150
)

// outage is a phase in which a minority stays down, cut off or slow, and all other faults have ended.
// The clients go on, also with ranges that have lost their quorum. liveness checks the promise.
type outage struct {
	w *world
	// lost is the minority, and absent a survivor that was away until the outage began. It may be nil.
	lost   []*simNode
	absent *simNode
	// returned is nil until one of the minority has returned.
	returned *simNode
	began    time.Duration
	live     *liveness
	// siege is nil without one. halfReceived are the snapshots whose senders have fallen silent.
	siege        *siege
	halfReceived []*transfer
	// herdKey is in the available range of the herd of leases, or nil. slow is the slow node, or nil.
	herdKey []byte
	slow    *simNode
	// busyKey is written all the time while a slow node is probed.
	busyKey []byte
}

// runOutage takes a cluster through an outage, and ends it.
func (w *world) runOutage() error {
	if err := w.finishOperations(); err != nil {
		return err
	}
	if len(w.remaining()) == 1 { // there is no minority
		return nil
	}
	w.opt.Faults, w.net.opt.Lost, w.net.opt.Late, w.net.opt.Broken = false, 0, 0, 0
	w.opt.NoTransfers = true // each move of the sequencer gives leases their whole TTL again
	w.healed()
	o := &outage{w: w}
	for _, phase := range []func() error{o.recover, o.spread, o.prepare, o.begin, o.probe, o.collect, o.endure, o.returnOne, o.operate, o.promote, o.end, o.stallBusyRange} {
		if err := phase(); err != nil {
			if o.slow != nil {
				return fmt.Errorf("outage with the slow node %d: %w", o.slow.index, err)
			}
			return fmt.Errorf("outage without the nodes %v: %w", indexes(o.lost), err)
		}
	}
	return nil
}

func indexes(nodes []*simNode) (all []int) {
	for _, n := range nodes {
		all = append(all, n.index)
	}
	return all
}

// recover waits until the earlier faults are over.
func (o *outage) recover() error {
	return o.w.stepUntil("the end of the earlier faults", time.Minute, o.w.whole)
}

// whole reports whether no fault has effects any more, but for nodes that are held down.
func (w *world) whole() bool {
	return w.stats.TurnedAway >= w.stats.Wiped && w.sequencer() != nil && w.deposal == nil && w.straggler == nil && w.time.now >= w.troubledUntil &&
		!slices.ContainsFunc(slices.Concat(w.remaining(), w.proxies), func(n *simNode) bool {
			return !n.held &&
				(!n.up() || n.slowUntil > w.time.now || n.behind() || n.front().Router.Directory() == nil)
		})
}

// directory returns the newest ranges that a server of the majority knows.
func (o *outage) directory() (all []*rangepb.RangeDescriptor) {
	n := o.w.sequencer()
	if n == nil || o.isLost(n) || n.core.Router.Directory() == nil {
		i := slices.IndexFunc(o.w.nodes, func(n *simNode) bool {
			return !n.down && !o.isLost(n) && n != o.absent && n.core.Router.Directory() != nil
		})
		if i < 0 {
			return nil
		}
		n = o.w.nodes[i]
	}
	all = slices.Clone(n.core.Router.Directory().All())
	for i, d := range all { // a range that loses its quorum by a change of replicas never reports it
		for _, holder := range o.w.nodes {
			if holder.down || o.isLost(holder) {
				continue
			}
			if own := holder.core.Ranges.Readers.Known(d.RangeId); own.GetEpoch() == d.Epoch && own.ReplicaSetVersion > all[i].ReplicaSetVersion {
				all[i] = own
			}
		}
	}
	return all
}

func (o *outage) isLost(n *simNode) bool { return n.wiped || n.gone || slices.Contains(o.lost, n) }

// liveVoters returns the range's voters in the majority.
func (o *outage) liveVoters(d *rangepb.RangeDescriptor) []*simNode {
	return slices.DeleteFunc(slices.Clone(o.w.nodes), func(n *simNode) bool { return !d.HasVoterOn(n.id()) || o.isLost(n) })
}

// hasQuorum reports whether the range's voters in the majority can commit without some of them. Lost learners count
// as voters, because their promotion may be committed in the range and not reported.
func (o *outage) hasQuorum(d *rangepb.RangeDescriptor, without ...*simNode) bool {
	promoted := &rangepb.RangeDescriptor{}
	for _, r := range d.Replicas {
		if !r.Learner || !o.works(r) {
			promoted.Replicas = append(promoted.Replicas, &rangepb.Replica{NodeId: r.NodeId, ReplicaId: r.ReplicaId, Replaces: r.Replaces, Joint: r.Joint})
		}
	}
	return promoted.IsQuorum(func(r *rangepb.Replica) bool { return o.works(r) && !slices.Contains(without, o.w.member(r.NodeId)) })
}

func (o *outage) works(r *rangepb.Replica) bool { return !o.isLost(o.w.member(r.NodeId)) }

// divideKeys returns the clients' keys whose ranges keep their quorum, and the others.
func (o *outage) divideKeys() (kept, lost [][]byte) {
	for _, d := range o.directory() {
		hasQuorum := o.hasQuorum(d)
		for i := range o.w.keys() {
			switch key := keyAt(i); {
			case !d.Span().Contains(key):
			case hasQuorum:
				kept = append(kept, key)
			default:
				lost = append(lost, key)
			}
		}
	}
	return kept, lost
}

// begin fails the minority and brings the absent survivor back. Without a minority, one node is slow.
func (o *outage) begin() error {
	w := o.w
	if len(o.lost) > 0 && w.rng.IntN(2) == 0 { // as the balancer would, if that is the sequencer's node
		for _, d := range o.directory() {
			w.gatherLeader(d.RangeId, o.lost[0])
		}
		if err := w.stepFor(3 * tickInterval); err != nil {
			return err
		}
	}
	if err := o.besiege(); err != nil {
		return err
	}
	if err := o.silenceSenders(); err != nil {
		return err
	}
	w.outage, o.began = o, w.time.now
	o.live = newLiveness(o)
	for _, n := range o.lost {
		if err := o.fail(n); err != nil {
			return err
		}
	}
	if nodes := w.remaining(); len(o.lost) == 0 && len(nodes) >= 3 && w.stats.Wiped == 0 && (w.mover == nil || w.mover.target >= 3) {
		o.slowDown(nodes[w.rng.IntN(len(nodes))])
	}
	w.net.lasting = maps.Clone(w.net.cut) // the timers of earlier partitions may still fire
	if o.absent != nil {
		if err := o.absent.release(); err != nil {
			return err
		}
	}
	return w.stepFor(outageNoticed)
}

// fail kills a node, or cuts it off in both directions or in one. Proxies may still reach it.
func (o *outage) fail(n *simNode) error {
	w := o.w
	if w.rng.IntN(2+len(w.proxies)) == 0 {
		return n.holdDown()
	}
	w.stats.Partitions++
	others, bothWays := w.nodes, w.rng.IntN(2) == 0
	if w.rng.IntN(3) == 0 {
		others = slices.Concat(w.nodes, w.proxies)
	}
	noticed := breakNoticed
	if bothWays && w.rng.IntN(2) == 0 {
		w.stats.Sightings[silentCut]++
		noticed, w.troubledUntil = keepaliveNotices, w.time.now+keepaliveNotices+reconnectWithin
	}
	for _, other := range others {
		if other == n {
			continue
		}
		if w.net.block(other.index, n.index); bothWays {
			w.net.block(n.index, other.index)
		}
		w.stream(n.index, other.index).breakWithin(noticed)
	}
	return nil
}

// probe runs the probers on the majority and the proxies that it accepts, and waits for their last probes.
func (o *outage) probe() error {
	w := o.w
	var probers []*prober
	for _, n := range slices.Concat(w.remaining(), w.proxies) {
		if !o.isLost(n) && (n.proxy == nil || n.proxy.ready) {
			probers = append(probers, newProber(o, n))
		}
	}
	last, keepBusy := w.time.now+probingLasts, o.busyWriter()
	defer func() { o.siege = nil }()
	return w.stepUntil("probing", 3*time.Minute, func() bool {
		o.live.check()
		keepBusy()
		idle := true
		for _, p := range probers {
			idle = p.step(w.time.now < last) && idle
		}
		return idle && w.time.now >= last
	})
}

// endure lets a long outage pass without new requests, and probes again.
func (o *outage) endure() error {
	w := o.w
	if w.opt.OutageLasts == 0 {
		return nil
	}
	for end := w.time.now + w.opt.OutageLasts; w.time.now < end; {
		for _, n := range w.remaining() {
			if n.up() { // tables would pile up, and make each report of a node's size slow
				w.failedIf(n.compactAll())
			}
		}
		until := min(end, w.time.now+restWithin/4)
		if err := w.quiesce(func() bool { return w.time.now >= until }); err != nil {
			return err
		}
	}
	if w.opt.OutageLasts >= time.Hour {
		w.stats.Sightings[outageOfHours]++
	}
	o.live = newLiveness(o)
	return o.probe()
}

// returnOne may end the outage for one node of the minority, and probes again. Ranges that regain their
// quorum must serve at once, however long they were lost.
func (o *outage) returnOne() error {
	w := o.w
	if _, lost := o.divideKeys(); len(lost) == 0 || len(o.lost) < 2 || w.rng.IntN(2) == 0 {
		return nil
	}
	back := o.lost[len(o.lost)-1]
	o.lost, o.returned = o.lost[:len(o.lost)-1], back
	maps.DeleteFunc(w.net.lasting, func(link [2]int, _ bool) bool {
		return slices.Contains(link[:], back.index) && !slices.ContainsFunc(o.lost, func(n *simNode) bool { return slices.Contains(link[:], n.index) })
	})
	w.net.heal()
	if err := back.release(); err != nil {
		return err
	}
	// Until it notices that its connections were broken, it is as cut off as before.
	if err := w.stepUntil("the return of a node", time.Minute, func() bool { return w.time.now >= w.troubledUntil }); err != nil {
		return err
	}
	o.began = w.time.now
	o.live = newLiveness(o)
	if err := w.stepFor(outageNoticed); err != nil {
		return err
	}
	return o.probe()
}

func (o *outage) end() error {
	w := o.w
	w.outage, w.net.lasting, w.net.slow, w.restsUntil = nil, nil, nil, 0
	w.net.heal()
	for _, t := range o.halfReceived {
		t.giveUp()
	}
	var errs []error
	for _, n := range o.lost {
		errs = append(errs, n.release())
	}
	return errors.Join(errs...)
}

// holdDown crashes the node, which stays down until release.
func (n *simNode) holdDown() error {
	n.w.stats.Crashes++
	if n.held = true; n.down {
		return nil
	}
	return n.crashFor(0, breakNoticed)
}

func (n *simNode) release() error {
	if !n.held {
		return nil
	}
	n.held = false
	return n.start()
}

// leaseEnded reports whether the majority has a sequencer, which does not know a lease.
func (o *outage) leaseEnded(id int64) bool {
	s := o.w.sequencer()
	return s != nil && !o.isLost(s) && !slices.Contains(s.core.Placement.ListLeases().Leases, id)
}
