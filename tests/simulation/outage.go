package simulation

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/tests/history"
)

const (
	// outageNoticed is when the servers know of an outage: connections have ended and elections begun.
	// Until outageSettled a write may still meet a leader that is cut off.
	outageNoticed = 2 * electionTimeout
	outageSettled = 6 * electionTimeout
	// probingLasts is for how long probes begin.
	probingLasts = 7 * time.Second
	// minAbsence lets the others notice that a survivor is away, so that no range stays fast (R13).
	minAbsence = 3 * time.Second
	// slowLinkDelay is how late a slow minority gets Raft's messages.
	slowLinkDelay = 300 * time.Millisecond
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
	began  time.Duration
	live   *liveness
	// siege is nil without one. halfReceived are the snapshots whose senders have fallen silent.
	siege        *siege
	halfReceived []*transfer
	// herdKey is in the available range of the herd of leases, or nil. slow is the slow node, or nil.
	herdKey []byte
	slow    *simNode
	// nextCompaction is when a client may compact again beside the slow node.
	nextCompaction time.Duration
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
	for _, phase := range []func() error{o.recover, o.spread, o.prepare, o.begin, o.probe, o.endure, o.operate, o.promote, o.end, o.stallBusyRange} {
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

// spread moves one replica if all ranges are on the same nodes, so that a minority can take the quorum of some.
func (o *outage) spread() error {
	w, all := o.w, o.directory()
	if w.mover == nil || len(all) < 2 {
		return nil
	}
	for _, d := range all {
		if slices.ContainsFunc(d.Replicas, func(r *rangepb.Replica) bool { return all[0].ReplicaOn(r.NodeId) == nil }) {
			return nil
		}
	}
	w.mover.move(false)
	return errors.Join(w.mover.finish(), w.awaitReplicaSets(), o.recover())
}

// whole reports whether no fault has effects any more, but for nodes that are held down.
func (w *world) whole() bool {
	return w.stats.TurnedAway >= w.stats.Wiped && w.sequencer() != nil && w.deposal == nil && w.time.now >= w.troubledUntil &&
		!slices.ContainsFunc(slices.Concat(w.remaining(), w.proxies), func(n *simNode) bool {
			return !n.held && !(n.proxy != nil && w.refusesProxies()) &&
				(!n.up() || n.slowUntil > w.time.now || n.behind() || n.front().Router.Directory() == nil)
		})
}

// prepare picks the largest minority. A survivor may first stay away for a while.
func (o *outage) prepare() error {
	w := o.w
	nodes := w.remaining()
	known := len(w.sequencer().core.Members.Known())
	spare := len(nodes) - max(known/2+1, known-placementpb.MaxMetaVoters/2)
	if late := slices.IndexFunc(nodes, func(n *simNode) bool { return n.held }); late >= 0 {
		o.absent = nodes[late]
		w.stats.Sightings[lateFounderReturns]++
	} else if spare > 0 && w.rng.IntN(6) < o.absenceShare() {
		o.absent = nodes[w.rng.IntN(len(nodes))]
		if err := o.beAbsent(); err != nil {
			return err
		}
	}
	if err := o.recover(); err != nil || spare <= 0 || o.absent == nil && w.rng.IntN(4) == 0 {
		return err
	}
	nodes = slices.DeleteFunc(nodes, func(n *simNode) bool { return n == o.absent })
	// The best minority takes the quorum of some ranges, and leaves that of others.
	for range 10 {
		w.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		if i := slices.Index(nodes, w.sequencer()); i >= 0 && w.rng.IntN(2) > 0 {
			nodes[0], nodes[i] = nodes[i], nodes[0]
		}
		o.lost = nodes[:spare]
		if kept, lost := o.divideKeys(); len(kept) > 0 && len(lost) > 0 {
			return o.attachHerd(kept, lost)
		}
	}
	return nil
}

// absenceShare returns in how many of six outages a survivor has been away: more if it will need a slow snapshot.
func (o *outage) absenceShare() int {
	if o.w.opt.KeepEntries > 0 && o.w.opt.SnapshotRate > 0 {
		return 5
	}
	return 2
}

// beAbsent keeps the survivor down while ranges split. A busy range may then lead on the sequencer's
// node, and must not be fast.
func (o *outage) beAbsent() error {
	w := o.w
	w.opt.Splits = w.stats.Splits + w.rng.IntN(4)
	if err := o.absent.holdDown(); err != nil {
		return err
	}
	if err := w.stepFor(minAbsence); err != nil {
		return err
	}
	w.restsUntil = 0
	if s := w.sequencer(); s != nil && s.core.Router.Directory() != nil && w.rng.IntN(2) == 0 {
		for _, d := range s.core.Router.Directory().All() {
			w.gatherLeader(d.RangeId, s)
		}
	}
	if err := w.stepFor(w.upTo(time.Second)); err != nil {
		return err
	}
	return w.checkNoMarksWithout(o.absent)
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

// liveVoters returns the range's voters in the majority, and how many of them it needs. Learners count
// towards the latter, because their promotion may be committed in the range and not reported.
func (o *outage) liveVoters(d *rangepb.RangeDescriptor) (live []*simNode, quorum int) {
	for _, n := range o.w.nodes {
		if d.HasVoterOn(n.id()) && !o.isLost(n) {
			live = append(live, n)
		}
	}
	return live, len(d.Replicas)/2 + 1
}

func (o *outage) hasQuorum(d *rangepb.RangeDescriptor) bool {
	live, quorum := o.liveVoters(d)
	return len(live) >= quorum
}

// divideKeys returns the clients' keys whose ranges keep their quorum, and the others.
func (o *outage) divideKeys() (kept, lost [][]byte) {
	for _, d := range o.directory() {
		live, quorum := o.liveVoters(d)
		for i := range o.w.keys() {
			switch key := keyAt(i); {
			case !d.Span().Contains(key):
			case len(live) >= quorum:
				kept = append(kept, key)
			default:
				lost = append(lost, key)
			}
		}
	}
	return kept, lost
}

// attachHerd may grant many leases that will expire during the outage, each with a key on both sides.
// The other clients rest, because their deletes would take these keys away.
func (o *outage) attachHerd(kept, lost [][]byte) error {
	w := o.w
	if !w.opt.Leases || w.rng.IntN(2) > 0 || o.absent != nil && w.mover != nil && w.mover.target < 3 { // a range may have no quorum yet
		return nil
	}
	w.restsUntil = w.time.now + 30*time.Second
	n, left := w.sequencer(), herdLeases
	o.herdKey = kept[0]
	var granted []int64
	for range herdLeases {
		w.leases.last++
		id := w.leases.last
		n.core.Client.GrantLease(id, leaseTTL, func(a *placementpb.LeaseAnswer, err error) {
			if left--; err == nil && !a.Refused {
				w.run.Leases[id], granted = true, append(granted, id)
			}
		})
	}
	return w.stepUntil("attaching many leases", time.Minute, func() bool {
		if c := w.spareClient(deposalClients); c != nil && len(granted) > 0 {
			id := granted[0]
			granted = granted[1:]
			c.begin(&history.Op{Client: c.id, Txn: &pb.TxnRequest{Success: []*pb.RequestOp{
				putRequest(fmt.Appendf(slices.Clip(kept[0]), "/herd/%d", id), c.value(), id),
				putRequest(fmt.Appendf(slices.Clip(lost[len(lost)-1]), "/herd/%d", id), c.value(), id),
			}}})
		}
		return left == 0 && len(granted) == 0 && !slices.ContainsFunc(w.spareClients, func(c *simClient) bool { return c.op != nil })
	})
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

// slowDown has a node get Raft's messages late. Mostly its ranges first get leaders on the other nodes.
func (o *outage) slowDown(n *simNode) {
	w := o.w
	if w.rng.IntN(4) > 0 {
		for _, d := range o.directory() {
			others := slices.DeleteFunc(w.remaining(), func(other *simNode) bool { return other == n || !d.HasVoterOn(other.id()) })
			if len(others) > 0 {
				w.gatherLeader(d.RangeId, others[w.rng.IntN(len(others))])
			}
		}
	}
	o.slow, w.net.slow = n, map[int]time.Duration{n.index: slowLinkDelay}
	w.stats.Sightings[slowMinority]++
}

// admitsCompaction spaces compactions beside a slow node. Each may make a read that waits for one of its
// replicas begin again (R9), which the manual excepts. o may be nil.
func (o *outage) admitsCompaction() bool {
	if o == nil || o.slow == nil {
		return true
	}
	if o.w.time.now < o.nextCompaction {
		return false
	}
	o.nextCompaction = o.w.time.now + promisedWithin/2
	return true
}

// silenceSenders may bring the absent survivor back early. If a node of the minority begins to send it a
// snapshot, the outage begins then, and the survivor never hears that the transfer has ended.
func (o *outage) silenceSenders() error {
	w := o.w
	if o.absent == nil || w.opt.KeepEntries == 0 || w.opt.LateFounder || w.rng.IntN(2) > 0 {
		return nil
	}
	if err := o.absent.release(); err != nil {
		return err
	}
	until := w.time.now + 2*electionTimeout
	return w.stepUntil("a snapshot", time.Minute, func() bool {
		for _, n := range o.lost {
			for _, t := range n.transfers {
				if t.to == o.absent && t.alive() && t.in != nil && t.out.Group != keys.MetaGroupID {
					w.stats.Sightings[silentSender]++
					t.fallSilent()
					o.halfReceived = append(o.halfReceived, t)
				}
			}
		}
		return len(o.halfReceived) > 0 || w.time.now >= until
	})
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
	for _, other := range others {
		if other == n {
			continue
		}
		if w.net.block(other.index, n.index); bothWays {
			w.net.block(n.index, other.index)
		}
		w.stream(n.index, other.index).breakOff()
	}
	return nil
}

// probe runs the probers on all servers of the majority, and waits for their last probes.
func (o *outage) probe() error {
	w := o.w
	var probers []*prober
	for _, n := range slices.Concat(w.remaining(), w.proxies) {
		if !o.isLost(n) && (n.proxy == nil || n.proxy.ready) {
			probers = append(probers, newProber(o, n))
		}
	}
	last := w.time.now + probingLasts
	defer func() { o.siege = nil }()
	return w.stepUntil("probing", 3*time.Minute, func() bool {
		o.live.check()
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

// operate checks what an operator needs: the majority is ready, names the lost ranges, and can remove
// a dead member that holds none of them. Snapshots take no time any more.
func (o *outage) operate() error {
	w := o.w
	w.opt.SnapshotRate = 0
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
			live, quorum := o.liveVoters(d)
			return len(live) < quorum && d.ReplicaOn(o.lost[0].id()) != nil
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
	if _, lost := o.divideKeys(); len(lost) == 0 || op == nil || op.doing != "" || w.pods != nil || len(w.remaining()) >= maxMembers || w.rng.IntN(2) == 0 {
		return nil
	}
	w.stats.Sightings[promotionInOutage]++
	defer func(lenient bool) { op.lenient = lenient }(op.lenient)
	op.lenient, w.restsUntil = true, w.time.now+time.Hour // as in etcd, the strict check rejects additions now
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
		if live, _ := o.liveVoters(d); len(live) <= len(d.Voters())/2 && len(d.Voters()) == len(d.Replicas) && o.w.stats.Wiped == 0 &&
			!slices.ContainsFunc(o.w.remaining(), func(n *simNode) bool { return !o.isLost(n) && n.reportsOutageOf(d.RangeId) }) {
			return fmt.Errorf("no member reports that %v is unavailable", d)
		}
	}
	return nil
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
	return s != nil && !o.isLost(s) && !slices.Contains(s.core.Placement.LeaseIDs(), id)
}

func (n *simNode) reportsOutageOf(rangeID uint64) bool {
	for _, o := range n.core.Outages.Outages() {
		if slices.Contains(o.Ranges, rangeID) {
			return true
		}
	}
	return false
}
