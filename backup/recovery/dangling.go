package recovery

import "github.com/hawser-kv/hawser/mvcc"

// leaseAudit recognizes the dangling leases (package dangling) among those that the recovered meta group lacks. The
// others were granted after its log ends, or revoked after the recovered keys.
type leaseAudit struct {
	plan *Plan
	// granted is a revision up to which the meta log has the lease of every put.
	granted int64
	// revoked is not below the revision of any revoke in the meta state.
	revoked int64
}

func newLeaseAudit(p *Plan) leaseAudit {
	g := p.evidence.meta
	var lastTxn, lastMark int64
	for _, step := range stepsIn(g.txns...) {
		lastTxn = max(lastTxn, step.Revision)
	}
	for _, m := range g.state.Times {
		lastMark = max(lastMark, m.Revision)
	}
	a := leaseAudit{plan: p, granted: max(lastTxn, lastMark, g.state.Compacted), revoked: lastTxn}
	if g.hasQuorum && !g.former {
		a.granted = p.Newest
	}
	if lastTxn == 0 { // A revoke is a transaction, so it has left the log. Marks have followed it.
		a.revoked = lastMark
	}
	return a
}

// dangles takes a recovered key of a piece, whose lease the meta group lacks.
func (a leaseAudit) dangles(in *piece, v *mvcc.Version) bool {
	p := a.plan
	hasAllRevokes := in.reach(p.Proven, false) >= a.revoked && p.readAt >= min(a.revoked, p.Newest)
	return v.Revision <= a.granted && hasAllRevokes
}
