package node

import "github.com/hawser-kv/hawser/internal/logging"

// collectSequencer exports the sequencer's state while it runs on this node.
func (c *Core) collectSequencer(s logging.Samples) {
	st := c.Placement.Stats()
	if st.Revision == 0 {
		return
	}
	gauge := func(name, help string, value float64) { s.Gauge(name, help+" Only on the sequencer's node.", value) }
	gauge("hawser_sequencer_revision", "The newest granted revision.", float64(st.Revision))
	gauge("hawser_sequencer_active_ranges", "Ranges that were written recently.", float64(st.Active))
	gauge("hawser_sequencer_sessions", "Nodes and proxies connected to the sequencer.", float64(st.Nodes))
	gauge("hawser_sequencer_held_messages", "Requests that the sequencer cannot answer yet.", float64(st.Held))
	gauge("hawser_sequencer_pending_proposals", "Entries proposed to the meta group and not yet applied.", float64(st.Proposed))
	gauge("hawser_sequencer_pending_decisions", "Parts of committed transactions and splits that ranges have not yet reported as applied.", float64(st.Unreported))
}
