package simulation

import (
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	maxStraggle  = 900 * time.Millisecond
	stragglePace = 30 * time.Millisecond
	// straggleClients bounds the requests that a straggler has in flight.
	straggleClients = 30
)

// straggler is a replica that misses its range's entries, while its node hears all else. Other faults
// delay all ranges of a node alike, or also keep it from learning of newer revisions.
type straggler struct {
	node *simNode
	desc *rangepb.RangeDescriptor
	// withMeta has the node miss the entries of the meta group too.
	withMeta bool
	ends     time.Duration
}

func (w *world) hasStragglers() bool { return w.opt.Faults && w.opt.FaultWeights[stragglers] > 0 }

// straggle makes a straggler of a range, mostly one of the node's followers. If the node has no replica, all replicas straggle.
func (n *simNode) straggle() error {
	w, dir := n.w, n.core.Router.Directory()
	if w.straggler != nil || dir == nil || len(w.remaining()) < 3 || !w.takesWrites() {
		return nil
	}
	key := w.keyWith(func(key []byte) bool {
		return n.stores(key) && n.core.Ranges.Readers.LedIn(dir.Lookup(key).RangeId) == 0
	})
	if w.rng.IntN(4) == 0 {
		key = keyAt(w.rng.IntN(w.keys()))
	}
	d := dir.Lookup(key)
	w.stats.Partitions++
	w.straggler = &straggler{node: n, desc: d, withMeta: w.rng.IntN(3) == 0, ends: w.time.now + w.upTo(maxStraggle)}
	w.straggler.step(key)
	return nil
}

// withholds reports whether a Raft message is lost. s may be nil.
func (s *straggler) withholds(group uint64, to *simNode) bool {
	switch {
	case s == nil:
		return false
	case group == durable.MetaGroupID:
		return s.withMeta && to == s.node
	}
	return group == s.desc.RangeId && (to == s.node || s.desc.ReplicaOn(s.node.id()) == nil)
}

// step writes a key of the range, another or both, since the usual clients soon wait for the straggler.
func (s *straggler) step(key []byte) {
	n, w := s.node, s.node.w
	if w.time.now >= s.ends || !w.opt.Faults || !n.up() {
		w.straggler = nil
		return
	}
	w.time.after(stragglePace, func() { s.step(key) })
	c, server := w.spareClient(straggleClients), n.otherNode()
	if w.rng.IntN(3) == 0 { // It then acknowledges what its replica lacks.
		server = n
	}
	if c == nil || !server.up() {
		return
	}
	txn := &pb.TxnRequest{}
	for _, key := range slices.CompactFunc([][]byte{key, n.distantKey(), c.key()}[w.rng.IntN(2):][:2], slices.Equal) {
		txn.Success = append(txn.Success, putRequest(key, c.value(), 0))
	}
	txn.Success = txn.Success[:1+w.rng.IntN(len(txn.Success))]
	c.server = server
	c.begin(&history.Op{Client: c.id, Txn: txn})
	// The cuts of a member outside the meta group may be partial. Its first read ends that, so it waits until the replica lags.
	if w.rng.IntN(3) == 0 && (n.index < placementpb.MaxMetaVoters || n.lags(key)) {
		n.spotRead(key)
	}
}
