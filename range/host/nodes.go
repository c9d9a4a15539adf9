package host

import (
	"slices"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/replica"
)

// NodeGone says that another node is gone: its process has died, or the connection to it
// is broken. Groups whose leader is there elect another at once, the meta group too. Those
// that are not in memory are not touched: they have no leader, and need none.
func (h *Host) NodeGone(nodeID uint64) { h.setGone(nodeID, true) }

// NodeBack says that a node that was gone is there again.
func (h *Host) NodeBack(nodeID uint64) { h.setGone(nodeID, false) }

func (h *Host) setGone(nodeID uint64, gone bool) {
	h.mu.Lock()
	was := slices.Contains(h.mu.gone, nodeID)
	if gone && !was {
		h.mu.gone = append(h.mu.gone, nodeID)
	}
	if !gone && was {
		h.mu.gone = slices.DeleteFunc(h.mu.gone, func(id uint64) bool { return id == nodeID })
	}
	h.mu.Unlock()
	if gone == was {
		return
	}
	ev := replica.NodeGone{NodeID: nodeID, Back: !gone}
	h.Store.Post(durable.MetaGroupID, ev)
	// What is loaded from here on hears of it from tellGone.
	for _, id := range h.Loaded() {
		h.Store.Post(id, ev)
	}
}

// tellGone tells a replica that was loaded, and noted as such, which nodes are gone.
func (h *Host) tellGone(r *replica.Replica) {
	h.mu.Lock()
	gone := slices.Clone(h.mu.gone)
	h.mu.Unlock()
	for _, node := range gone {
		r.NodeGone(replica.NodeGone{NodeID: node})
	}
}

// FromSequencer passes a message of the sequencer to a range's replica.
func (h *Host) FromSequencer(rangeID uint64, m *placementpb.FromSequencer) {
	if m.GetFencePoll() != nil {
		h.fencePolls.Add(1)
	}
	h.Store.Post(rangeID, m)
}
