package simulation

import (
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/history"
)

const (
	// A straggler misses entries for straggleLasts, and is relied on from straggleReliedOn.
	straggleReliedOn, straggleLasts = 400 * time.Millisecond, 750 * time.Millisecond
	stragglePace                    = 30 * time.Millisecond
	// straggleClients bounds the requests that a straggler has in flight.
	straggleClients = 30
	// lullLasts is enough for a heavy load to end (R1), and for servers to ask for partial cuts again (R6).
	lullLasts = 3*electionTimeout + 3*tickInterval
)

// straggler is a replica that misses its range's entries, while its node hears all else and clients write
// that range and others. The node then has to answer by itself, and to serve a recovery. Other faults
// delay all ranges of a node alike, or also keep it from learning of newer revisions.
type straggler struct {
	w    *world
	node *simNode
	desc *rangepb.RangeDescriptor
	// key is one of the clients' keys in the range, by its number.
	key      int
	began    time.Duration
	reliedOn bool
}

// straggle makes a straggler of one of the node's followers, unless spared also has that range. spared may be nil.
func (n *simNode) straggle(spared *simNode) {
	w, dir := n.w, n.core.Router.Directory()
	if w.straggler != nil || dir == nil || len(w.remaining()) < 3 || w.following.copying() || w.following != nil && !w.following.started {
		return
	}
	for _, key := range w.rng.Perm(w.keys()) {
		d := dir.Lookup(keyAt(key))
		if d.HasVoterOn(n.id()) && n.core.Ranges.Readers.LedIn(d.RangeId) == 0 && (spared == nil || d.ReplicaOn(spared.id()) == nil) {
			w.stats.Partitions++
			w.straggler = &straggler{w: w, node: n, desc: d, key: key, began: w.time.now}
			w.straggler.step()
			return
		}
	}
}

// withholds reports whether a Raft message is lost. s may be nil.
func (s *straggler) withholds(group uint64, to *simNode) bool {
	return s != nil && to == s.node && group == s.desc.RangeId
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

// write puts the straggler's key, any other, or both at once.
func (s *straggler) write() {
	w := s.w
	c, server := w.spareClient(straggleClients), s.node.otherNode()
	if c == nil || !server.up() {
		return
	}
	own, other := keyAt(s.key), c.key()
	puts := []*pb.RequestOp{putRequest(own, c.value(), 0), putRequest(other, c.value(), 0)}
	if choice := w.rng.IntN(3); choice < 2 {
		puts = puts[choice:][:1]
	} else if slices.Equal(own, other) {
		puts = puts[:1]
	}
	c.server = server
	c.begin(&history.Op{Client: c.id, Txn: &pb.TxnRequest{Success: puts}})
}

// read asks the straggler's node for a serializable read around its key.
func (s *straggler) read() {
	w := s.w
	c := w.spareClient(straggleClients)
	if c == nil || s.node.core.Router.Directory() == nil {
		return
	}
	start, end := keyAt(w.rng.IntN(s.key+1)), keyAt(s.key+1+w.rng.IntN(w.keys()-s.key))
	w.sightings.count(readOutsideScope, s.node.core.Frontier.Outdated(start, end))
	c.server = s.node
	c.begin(&history.Op{Client: c.id, Range: &pb.RangeRequest{Key: start, RangeEnd: end, Serializable: true}})
}

// recover loses the other replicas of the range, in a world with disasters.
func (s *straggler) recover() {
	w := s.w
	if w.disasters == nil {
		return
	}
	survivors := slices.DeleteFunc(w.remaining(), func(n *simNode) bool { return n != s.node && s.desc.ReplicaOn(n.id()) != nil })
	r, err := w.disasters.strike(survivors)
	w.failedIf(err)
	w.sightings.count(recoveryFromStraggler, r != nil)
	w.sightings.count(recoveryWithPartialCuts, r != nil && slices.ContainsFunc(survivors, func(n *simNode) bool {
		return !n.down && n.core.Frontier.Outdated(s.desc.Start, s.desc.End)
	}))
}

// straggleAfterLull gives a large cluster stragglers in the state that busy clients seldom leave it in:
// with partial cuts, and just after a heavy load.
func (w *world) straggleAfterLull() error {
	if w.opt.FaultWeights[stragglers] == 0 || w.opt.Nodes <= placementpb.MaxMetaVoters {
		return nil
	}
	outsider := w.nodes[w.opt.Nodes-1] // Watchers leave its scope narrow.
	return w.withoutOtherFaults(func() error {
		noTransfers := w.opt.NoTransfers
		defer func() { w.restsUntil, w.opt.NoTransfers = 0, noTransfers }()
		w.opt.NoTransfers = true // A new sequencer would end all sessions and scopes.
		w.restsUntil = w.time.now + time.Hour
		if err := w.auditQuorums(); err != nil { // Faults have ended the sessions of earlier loads.
			return err
		}
		began := w.time.now
		err := w.stepUntil("a lull", time.Minute, func() bool { return w.time.now >= began+lullLasts && w.straggler == nil })
		if err == nil {
			err = w.auditQuorums()
		}
		// The outsider comes last, because serializable reads end its partial cuts.
		for _, n := range []*simNode{w.nodes[0], w.nodes[1], outsider} {
			spared := outsider
			if n == outsider {
				spared = nil
			}
			if err == nil && n.up() {
				n.straggle(spared)
				err = w.stepUntil("a straggler", time.Minute, func() bool { return w.straggler == nil })
			}
		}
		return err
	})
}
