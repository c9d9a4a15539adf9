package sequencer

import (
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// heartbeatsPerSilence is how many heartbeats a proxy gets before it counts as silent.
const heartbeatsPerSilence = 4

// watched reports whether the closes (R8) of a node, which may be nil, end with its silence. That finds
// standalone proxies that have died without ending their streams. Proxies otherwise get no heartbeats, and
// a revoke normally ends before the first is due.
func watched(n *node) bool { return n != nil && !n.revokes }

// abandoned reports whether the proxy that closed a lease has been silent since, for an election
// timeout. It sends the heartbeats that are due.
func (g *leasing) abandoned(c closing) bool {
	n := g.sessions.get(c.by.node)
	if !watched(n) {
		return false
	}
	now, heard := g.table.Now(), max(c.since, n.answeredAt)
	timeout := g.electionMillis
	pause := timeout / heartbeatsPerSilence
	if n.began && now-max(heard, n.askedAt) >= pause {
		n.askedAt = now
		g.speech.tell(n, &placementpb.FromSequencer_Heartbeat{Heartbeat: &placementpb.Heartbeat{}})
	}
	return now-heard > pause+timeout
}

// revokeFailed opens a lease whose revoke can no longer commit. If that was a proxy's, it also
// releases its latches: range leaders cannot tell whether a proxy lives.
func (g *leasing) revokeFailed(id int64) {
	by := g.closed[id].by
	if l := g.table.Get(id); l != nil && watched(g.sessions.get(by.node)) {
		owner := &placementpb.TxnID{NodeId: by.node, Session: by.session, Number: by.number}
		var last *ledger // The spans ascend, and a range may overlap several.
		for _, s := range g.spans(l.pairs) {
			g.directory.from(g.directory.lookup(s.Start), func(x *ledger) bool {
				overlaps := x.desc.Span().Overlaps(rangepb.Span{Start: s.Start, End: s.End})
				if overlaps && x.open && x != last {
					g.leaders.unlatch(x, owner)
					last = x
				}
				return overlaps
			})
		}
	}
	g.reopen(id)
}
