package simulation

import (
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	// deposalWarmUp is long enough for a busy range on the sequencer's node to become fast.
	deposalWarmUp = 400 * time.Millisecond
	// deposalLasts is longer than the old leader stays unaware.
	deposalLasts = 1500 * time.Millisecond
	deposalPace  = 20 * time.Millisecond
	// deposalClients bounds the requests that a deposal has in flight.
	deposalClients = 30
)

// deposal has the majority of one Raft group elect a leader while the old one hears nothing of it.
// The other groups are not disturbed, and clients use both sides. A partition seldom does that,
// because the old leader steps down before the others have noticed.
type deposal struct {
	w     *world
	group uint64
	old   *simNode
	// hot is a key in a range that old leads, and writer keeps putting it through old.
	hot    []byte
	writer *simClient
	// apart has the nodes that the majority's messages no longer reach. It is nil during the warm-up.
	apart []*simNode
	ends  time.Duration
}

// depose begins a deposal of the sequencer, or of the leader of one of the node's ranges.
func (w *world) depose(n *simNode) {
	d := &deposal{w: w, group: durable.MetaGroupID, old: w.sequencer(), ends: w.time.now + deposalWarmUp + deposalLasts}
	if d.old == nil || w.deposal != nil || len(w.remaining()) < 3 || w.following.copying() || n.core.Router.Directory() == nil {
		return
	}
	d.hot, d.writer = w.clients[0].key(), w.addClient()
	hotRange := n.core.Router.Directory().Lookup(d.hot).RangeId
	if w.rng.IntN(3) == 0 {
		d.group, d.old = hotRange, n
	}
	w.gatherLeader(hotRange, d.old)
	w.deposal = d
	w.time.after(deposalWarmUp, d.separate)
	d.request()
}

// separate drops the group's messages between the sides, and tells the majority that the old leader's
// connection has ended. For the sequencer, the streams between the sides fall silent too.
func (d *deposal) separate() {
	w := d.w
	if !w.opt.Faults {
		return
	}
	w.stats.Partitions++
	w.sightings.count(deposedUnderHeavyLoad, d.group == durable.MetaGroupID && !d.old.down && d.old.core.Placement.Stats().HeavyLoad)
	d.apart = []*simNode{d.old}
	if ally := d.old.otherNode(); len(w.remaining()) >= 5 && w.rng.IntN(2) == 0 {
		d.apart = append(d.apart, ally)
	}
	for _, n := range w.nodes {
		if n.up() && !slices.Contains(d.apart, n) && (d.group == durable.MetaGroupID || slices.Contains(n.core.Ranges.Loaded(), d.group)) {
			n.core.Store.Post(d.group, replica.NodeGone{NodeID: d.old.id()})
		}
	}
	if d.group != durable.MetaGroupID {
		if w.rng.IntN(2) == 0 {
			w.time.after(w.upTo(electionTimeout/2), w.moveSequencer)
		}
		return
	}
	// Some servers vote with the majority, and yet hear only the old sequencer.
	servers, stay := slices.Concat(w.nodes, w.proxies), slices.Clone(d.apart)
	for _, n := range servers {
		if w.rng.IntN(4) == 0 {
			stay = append(stay, n)
		}
	}
	for i, a := range w.nodes {
		for _, b := range servers[i+1:] {
			if slices.Contains(stay, a) != slices.Contains(stay, b) && (a == d.old || b == d.old || w.rng.IntN(4) > 0) {
				w.stream(a.index, b.index).silence(deposalLasts, true)
			}
		}
	}
}

// retract tells the majority that the old leader is back, unless a reconnection will.
func (d *deposal) retract() {
	for _, n := range d.w.nodes {
		switch {
		case n.down || n == d.old:
		case n.peers.detach[d.old.index] == nil: // The two may never have been connected.
			n.core.Ranges.NodeGone(d.old.id())
		case d.group == durable.MetaGroupID || slices.Contains(n.core.Ranges.Loaded(), d.group):
			n.core.Store.Post(d.group, replica.NodeGone{NodeID: d.old.id(), Back: true})
		}
	}
}

// withholds reports whether a Raft message is lost.
func (d *deposal) withholds(group uint64, from, to *simNode) bool {
	return d != nil && group == d.group && slices.Contains(d.apart, from) != slices.Contains(d.apart, to)
}

// request keeps clients at work until the deposal ends. Those that begin before the election would
// only wait, so most begin after it.
func (d *deposal) request() {
	w := d.w
	if w.time.now >= d.ends || !w.opt.Faults {
		w.deposal = nil
		d.retract()
		w.spareClients = append(w.spareClients, d.writer)
		return
	}
	w.time.after(deposalPace, d.request)
	if d.writer.server = d.old; d.writer.op == nil && d.old.up() {
		d.writer.begin(&history.Op{Client: d.writer.id, Put: &pb.PutRequest{Key: d.hot, Value: d.writer.value()}})
	}
	if d.apart == nil || !w.sightings.succeeded(d.group, d.old) {
		return
	}
	c, server := w.spareClient(deposalClients), w.pickServer()
	if c == nil || server == nil || !server.up() {
		return
	}
	key := c.key()
	if w.rng.IntN(3) == 0 || d.group != durable.MetaGroupID {
		key = d.hot
	}
	switch c.server = server; w.rng.IntN(5) {
	case 0, 1:
		c.begin(&history.Op{Client: c.id, Range: &pb.RangeRequest{Key: key}})
	case 2, 3:
		c.begin(&history.Op{Client: c.id, Put: &pb.PutRequest{Key: key, Value: c.value()}})
	default: // It changes nothing while the key exists, and is then answered as a read.
		c.begin(&history.Op{Client: c.id, Txn: &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: key, Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}}},
			Success: []*pb.RequestOp{putRequest(key, c.value(), 0)},
			Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}},
		}})
	}
}
