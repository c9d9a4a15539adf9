package route

// Activity sums up the bytes that sessions have exchanged with a peer over the direct link since the
// last tick. The zero value is none.
type Activity uint32

const (
	// heard: bytes have arrived. proven: some of them on a connection that this node has dialled.
	heard Activity = 1 << iota
	proven
	// This node has sent something since it last had bytes of that kind.
	awaitsBytes
	awaitsProof
)

// Sent adds a write to a connection that this node has dialled. Requests and Raft messages travel
// on those, so the peer should soon be heard.
func (a Activity) Sent() Activity { return a | awaitsBytes | awaitsProof }

// Received adds a read. Only one from a connection that this node has dialled proves that the peer
// hears it: a link can fail in one direction, and a firewall can block one port.
func (a Activity) Received(dialled bool) Activity {
	if dialled {
		return heard | proven
	}
	return a&^awaitsBytes | heard
}

// Observe records the activity with a peer. Call it at most once before each Tick.
func (t *Table) Observe(id uint64, a Activity) {
	if p := t.find(id); p != nil {
		p.activity = a
	}
}

// listen advances the silence of a working direct link. It passes only while this node waits.
func (p *routedPeer) listen() {
	a := p.activity
	if a&heard != 0 {
		p.silent, p.awaits = 0, p.awaits&^awaitsBytes
	}
	if a&proven != 0 {
		p.unproven, p.awaits = 0, 0
	}
	p.awaits |= a & (awaitsBytes | awaitsProof)
	if p.awaits&awaitsBytes != 0 {
		p.silent++
	}
	if p.awaits&awaitsProof != 0 {
		p.unproven++
	}
	p.silent = max(p.silent, p.unproven-trustTicks)
}
