// Package remote carries the conversation of nodes with the sequencer over gRPC. Each node
// has a stream to every node that carries the meta group, for any of them may lead it:
//
//	client.Client ── Link ──┬── in memory ─── placement.Service of this node
//	                        ├── Converse ──── Server ── placement.Service of another
//	                        └── Converse ──── Server ── ...
//
// A Link follows the sequencer of the highest epoch that it has heard, and sends what its
// client says there.
//
// A stream keeps the order, doubles nothing and has no gap: whatever is not delivered is
// the end of the stream. So a broken stream says one thing, whether a process died, a
// machine or a cable is gone, or somebody was too slow: of what was under way nothing is
// known, and the session is over, if it was on that stream. The client begins a new one, in
// which it asks again for what may be asked again, leaders of ranges
// register anew (R3), and cuts begin with the whole directory (R6). The sequencer is told
// nothing: it hears of the new session, or another node's leader takes the range over.
//
// A node that stops hands the sequencer over first (Service.HandOver), then breaks its
// streams as if it had died; that costs the others one reconnect and no revision.
package remote
