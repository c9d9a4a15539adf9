package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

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
	// A repair takes the absent member's meta vote before another gets it. Two of the four that are left are no minority.
	if known > placementpb.MaxMetaVoters && o.absent != nil && w.mover != nil || len(w.sequencer().core.Meta.Voters()) < min(known, placementpb.MaxMetaVoters) {
		spare = 1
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

// absenceShare returns in how many of six outages a survivor has been away: more if it will need a slow
// snapshot, or if ranges have five voters and so a spare one without it.
func (o *outage) absenceShare() int {
	if o.w.opt.KeepEntries > 0 && o.w.opt.SnapshotRate > 0 || min(o.w.replicas(), len(o.w.remaining())) >= 5 {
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

// attachHerd may grant many leases that will expire during the outage, each with a key on both sides.
// The other clients rest, because their deletes would take these keys away.
func (o *outage) attachHerd(kept, lost [][]byte) error {
	w := o.w
	if !w.opt.Leases || w.rng.IntN(4) == 0 {
		return nil
	}
	if o.absent != nil && w.mover != nil && (w.mover.target < 3 || slices.ContainsFunc(o.directory(), func(d *rangepb.RangeDescriptor) bool {
		return len(d.Voters()) < 3 && d.HasVoterOn(o.absent.id())
	})) {
		return nil // a range may have no quorum until the absent node returns
	}
	w.restsUntil = w.time.now + 30*time.Second
	n, left := w.sequencer(), herdLeases
	o.herdKey = kept[0]
	var granted []int64
	for range herdLeases {
		w.leases.last++
		id := w.leases.last
		n.core.Client.GrantLease("", 0, id, leaseTTL, func(a *placementpb.LeaseAnswer, err error) {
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

// busyWriter returns the step of a client that never lets the slow node catch up with one range.
func (o *outage) busyWriter() (step func()) {
	if o.slow == nil {
		return func() {}
	}
	w, c := o.w, o.w.addClient()
	c.server = slices.DeleteFunc(w.remaining(), func(n *simNode) bool { return n == o.slow })[0]
	o.busyKey = fmt.Appendf(c.key(), "/busy")
	return func() {
		if c.op == nil && c.server.up() && w.time.now >= c.began+busyPace {
			c.begin(&history.Op{Client: c.id, Put: &pb.PutRequest{Key: o.busyKey, Value: c.value()}})
		}
	}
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
				if t.to == o.absent && t.alive() && t.in != nil && t.out.Group != durable.MetaGroupID {
					w.stats.Sightings[silentSender]++
					t.fallSilent()
					o.halfReceived = append(o.halfReceived, t)
				}
			}
		}
		return len(o.halfReceived) > 0 || w.time.now >= until
	})
}
