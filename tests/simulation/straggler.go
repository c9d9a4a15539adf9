package simulation

import (
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/keys"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	// A straggler misses entries for straggleLasts, and is relied on from straggleReliedOn.
	straggleReliedOn, straggleLasts = 400 * time.Millisecond, 750 * time.Millisecond
	stragglePace                    = 30 * time.Millisecond
	// straggleClients bounds the requests that a straggler has in flight.
	straggleClients = 30
)

// straggler is a replica that misses its range's entries, while its node hears all else and clients write
// that range and others. The node then has to answer by itself, and to serve a recovery. Other faults
// delay all ranges of a node alike, or also keep it from learning of newer revisions.
type straggler struct {
	w    *world
	node *simNode
	desc *rangepb.RangeDescriptor
	// key is one of the clients' keys in the range, by its number.
	key int
	// partner is the nearest key outside the scope of the node's cuts, or else key.
	partner int
	// remote: the node has no replica of the range. All replicas miss its entries, since the node may read any.
	remote   bool
	began    time.Duration
	reliedOn bool
	// withMeta has the node miss the entries of the meta group too.
	withMeta bool
}

// straggle makes a straggler of one of the node's followers, or of a range that it neither stores nor watches.
func (n *simNode) straggle() {
	suits := func(d *rangepb.RangeDescriptor) bool {
		if d.HasVoterOn(n.id()) {
			return n.core.Ranges.Readers.LedIn(d.RangeId) == 0
		}
		return !n.core.Frontier.Follows(d.RangeId)
	}
	w, dir := n.w, n.core.Router.Directory()
	if w.straggler != nil || dir == nil || len(w.remaining()) < 3 || w.following.copying() || w.following != nil && !w.following.started {
		return
	}
	for _, key := range w.rng.Perm(w.keys()) {
		d := dir.Lookup(keyAt(key))
		if suits(d) {
			w.stats.Partitions++
			w.straggler = &straggler{
				w: w, node: n, desc: d, key: key, partner: n.nearestUnfollowed(key), began: w.time.now,
				remote: d.ReplicaOn(n.id()) == nil, withMeta: w.rng.IntN(3) == 0,
			}
			w.straggler.step()
			return
		}
	}
}

// nearestUnfollowed returns the nearest of the clients' keys in a range that the node neither stores nor watches, or else key.
func (n *simNode) nearestUnfollowed(key int) int {
	for distance := range n.w.keys() {
		for _, other := range []int{key - distance, key + distance} {
			if other >= 0 && other < n.w.keys() && !n.core.Frontier.Follows(n.core.Router.Directory().Lookup(keyAt(other)).RangeId) {
				return other
			}
		}
	}
	return key
}

// withholds reports whether a Raft message is lost. s may be nil.
func (s *straggler) withholds(group uint64, to *simNode) bool {
	switch {
	case s == nil:
		return false
	case group == keys.MetaGroupID:
		return s.withMeta && to == s.node
	}
	return group == s.desc.RangeId && (s.remote || to == s.node)
}

func (s *straggler) step() {
	w := s.w
	age := w.time.now - s.began
	if age >= straggleLasts || !w.opt.Faults || !s.node.up() {
		w.straggler = nil
		return
	}
	w.time.after(stragglePace, s.step)
	if age < straggleReliedOn {
		s.write()
		return
	}
	if !s.reliedOn {
		s.reliedOn = true
		s.recover()
		if sequencer := w.sequencer(); sequencer != nil && sequencer != s.node {
			w.stream(s.node.index, sequencer.index).silence(straggleLasts-age, false)
		}
	}
	s.read()
}

// write puts the straggler's key, another, or both at once. Half of the others are the partner.
func (s *straggler) write() {
	w := s.w
	c, server := w.spareClient(straggleClients), s.node.otherNode()
	if c == nil || !server.up() {
		return
	}
	own, other := keyAt(s.key), c.key()
	if w.rng.IntN(2) == 0 {
		other = keyAt(s.partner)
	}
	puts := []*pb.RequestOp{putRequest(own, c.value(), 0), putRequest(other, c.value(), 0)}
	if choice := w.rng.IntN(3); choice < 2 {
		puts = puts[choice:][:1]
	} else if slices.Equal(own, other) {
		puts = puts[:1]
	}
	c.server = server
	c.begin(&history.Op{Client: c.id, Txn: &pb.TxnRequest{Success: puts}})
}

// read asks the straggler's node for a serializable read around its key, or from there to the partner.
func (s *straggler) read() {
	w := s.w
	c := w.spareClient(straggleClients)
	if c == nil || s.node.core.Router.Directory() == nil {
		return
	}
	start, end := keyAt(w.rng.IntN(s.key+1)), keyAt(s.key+1+w.rng.IntN(w.keys()-s.key))
	if w.rng.IntN(2) == 0 {
		start, end = keyAt(min(s.key, s.partner)), keyAt(max(s.key, s.partner)+1)
	}
	outdated := s.node.core.Frontier.Outdated(start, end)
	w.sightings.count(readOutsideScope, outdated && !s.remote)
	w.sightings.count(readOfRemoteStraggler, outdated && s.remote)
	c.server = s.node
	c.begin(&history.Op{Client: c.id, Range: &pb.RangeRequest{Key: start, RangeEnd: end, Serializable: true}})
}

// recover loses the other replicas of the range, in a world with rehearsals or disasters.
func (s *straggler) recover() {
	w := s.w
	others := slices.DeleteFunc(w.remaining(), func(n *simNode) bool { return n == s.node || s.desc.ReplicaOn(n.id()) != nil })
	survivors := append([]*simNode{s.node}, others...)
	planned := w.rehearsals.around(s.node, others)
	if w.disasters != nil {
		r, err := w.disasters.strike(survivors)
		w.failedIf(err)
		planned = planned || r != nil
	}
	w.sightings.count(recoveryFromStraggler, planned)
	w.sightings.count(recoveryWithPartialCuts, planned && slices.ContainsFunc(survivors, func(n *simNode) bool {
		return !n.down && n.core.Frontier.Outdated(s.desc.Start, s.desc.End)
	}))
}
