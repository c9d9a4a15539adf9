package simulation

import (
	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/replica"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// eraseListed erases a replica that its range still counts on, after a restart. Under
// ErasedOnAbsence the node acts on a directory from before the replica was added. Under
// ReplicaIDReused it repairs in place, and lets the id return.
func (n *simNode) eraseListed() {
	plant := n.w.opt.Plant
	if plant != ErasedOnAbsence && plant != ReplicaIDReused || n.life == 1 {
		return
	}
	ids, err := replica.List(n.core.DB)
	n.w.failedIf(err)
	for _, id := range ids {
		d := n.core.Ranges.Readers.Known(id)
		if r := d.ReplicaOn(n.id()); r.GetReplaces() != 0 && !r.Learner {
			db := n.core.DB
			n.core.Ranges.Snapshots.RemoveReplica(id, r.ReplicaId, d.Start, d.Epoch, func(err error) {
				if err == nil && plant == ReplicaIDReused {
					n.w.failedIf(db.Delete(durable.TombstoneKey(id), pebble.Sync))
					// The checker looks at a start. Raft itself may notice the loss before the next one.
					n.after(0, func() { n.w.failedIf(n.crash()) })
				}
			})
			return
		}
	}
}

// forgetByFeed compacts up to the frontier, although remote feeds have advanced it beyond a
// replica that is arriving (ForgottenByFeed).
func (n *simNode) forgetByFeed() (err error) {
	c := n.core
	if n.w.opt.Plant != ForgottenByFeed || c.Keyspace.Ranges.Arriving() == 0 {
		return nil
	}
	return history.Compact(c.MVCC.GC, min(c.Compactor.Wanted(), c.Frontier.Complete(nil, nil), c.MVCC.PendingFrom()-1), 100, c.MVCC.Reindexing)
}

// readErasedHistory answers a read of history as the node's own index would after it has erased
// the range: without events (HistoryAfterErase).
func (n *simNode) readErasedHistory(in, out proto.Message) {
	r, ok := in.(*rangepb.EventsRequest)
	if !ok || n.w.opt.Plant != HistoryAfterErase || n.proxy != nil {
		return
	}
	if t, err := replica.ReadTombstone(n.core.DB, r.Pieces[0].RangeId); err == nil && t.MinReplicaID > 0 {
		out.(*rangepb.EventsResponse).Events = nil
	}
}

// splitWithOldReplicas gives the right half of a split the replicas from before the last step of a
// move, as a split during an intent would (SplitDuringIntent).
func (m *mover) splitWithOldReplicas(msg *placementpb.FromSequencer) *placementpb.FromSequencer {
	split := msg.GetDecided().GetSplit()
	if m == nil || m.w.opt.Plant != SplitDuringIntent || split == nil || m.previous[split.Left.RangeId] == nil {
		return msg
	}
	msg = proto.CloneOf(msg)
	msg.GetDecided().GetSplit().Right.Replicas = m.previous[split.Left.RangeId].Replicas
	return msg
}
