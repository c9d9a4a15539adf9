package sequencer

import (
	"iter"
	"slices"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// leasing is the rules of client leases (R8), and what they rest on.
//
// A lease is in the table from the proposal of its grant to that of its revoke. A
// revoke has two steps. Its owner closes the lease: from then on no grant names it, so
// the keys that are attached to it become no more, and the owner can look for them
// without latching whole ranges. Then it commits their deletion, and with it the end of
// the lease. What is closed is known in memory only: with another S, or another session
// of the owner's node, the lease is open, and the owner's commit is refused.
type leasing struct {
	proposals *proposals
	speech    *speech
	directory *directory
	sessions  *sessions
	leaders   *rangeLeaders
	bound     revisionReader

	control        interface{ Down(nodeID uint64) bool }
	alarms         interface{ noSpace() bool }
	authentication interface{ newestChange() uint64 }

	// electionMillis is the election timeout.
	electionMillis int64

	owners leaseOwners
	table  *LeaseTable

	// closed are the leases that are being revoked, by id.
	closed map[int64]closing
	// renewals wait for the fate of a lease that is closed or has expired (etcd/L4).
	renewals map[int64][]renewal
	// gone are the leases whose revoke is proposed and not committed, with the number
	// of the proposal: that they are not found rests on it (I6).
	gone map[int64]uint64
	// former are the ranges that were merged away, which pairs may still name. Only Desc and Ends are set.
	former map[uint64]*meta.Range

	counts LeaseStats
	// ended are the revisions that revokes have taken in this tick.
	ended int64
	// turn counts the batches of expired leases: nodes take turns.
	turn int
}

// renewal is a keep-alive, and the time of its arrival on the lease clock.
type renewal struct {
	asker
	since int64
}

// load takes the leases of the meta state: all of them live as long again as when they
// were renewed last, and the time beside it that it took to get a new S.
func (g *leasing) load(st *meta.State, cfg LeaseConfig) {
	g.table = NewLeaseTable(cfg, g.owners.spared)
	g.closed, g.renewals, g.gone, g.former = map[int64]closing{}, map[int64][]renewal{}, map[int64]uint64{}, map[uint64]*meta.Range{}
	for _, r := range st.FormerRanges() {
		g.former[r.Desc.RangeId] = r
	}
	g.table.Reserve(st.Leases())
	st.EachLease(func(id int64, l *meta.Lease) {
		g.table.Restore(id, l.TTL, l.Remaining, slices.Clone(l.Pairs))
		g.owners.add(id, l.Owner, l.Tenant)
	})
	g.table.Restored()
}

// ofTenant returns a tenant's leases, ascending.
func (g *leasing) ofTenant(tenant uint64) []int64 {
	return sortedKeys(g.table.all, func(l *Lease) bool { return g.owners.tenantOf(l.id) == tenant })
}

// tenants yields the tenant of each lease, or 0 if it has none. The order is undefined, and must not reach any output.
func (g *leasing) tenants() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for id := range g.table.all { // in any order, as the caller knows
			if !yield(g.owners.tenantOf(id)) {
				return
			}
		}
	}
}

// grantBarrier returns the barrier of an answer that shows that a lease exists (I6).
func (g *leasing) grantBarrier(l *Lease) uint64 {
	if l.Pending {
		return g.proposals.newest
	}
	return 0
}

// grant grants a lease (etcd/L1).
func (g *leasing) grant(n *node, q *placementpb.LeaseGrant) {
	owner, allowed := g.owners.admit(q.User)
	switch existing := g.table.Get(q.Lease); {
	case q.Lease == 0 || q.Ttl > MaxLeaseTTL:
		g.refuse(n, q.Id, placementpb.RefusalReason_REFUSAL_REASON_INVALID, 0)
	case g.alarms.noSpace(): // etcd/X12
		g.refuse(n, q.Id, placementpb.RefusalReason_REFUSAL_REASON_NO_SPACE, 0)
	case g.owners.foreign(q):
		g.refuse(n, q.Id, placementpb.RefusalReason_REFUSAL_REASON_FOREIGN_LEASE, g.authentication.newestChange())
	case existing != nil:
		g.refuse(n, q.Id, placementpb.RefusalReason_REFUSAL_REASON_LEASE_EXISTS, g.grantBarrier(existing))
	case !allowed:
		g.refuse(n, q.Id, placementpb.RefusalReason_REFUSAL_REASON_TOO_MANY_LEASES, 0)
	default:
		g.propose(n, q, owner)
	}
}

// propose adds a lease, and answers its node when that is committed.
func (g *leasing) propose(n *node, q *placementpb.LeaseGrant, owner uint64) {
	g.owners.add(q.Lease, owner, q.Tenant)
	l := g.table.Grant(q.Lease, q.Ttl)
	l.Pending = true
	p := g.proposals.joinable(grantsLeases)
	if p != nil {
		p.joined++
	} else {
		c := &placementpb.GrantLeases{}
		g.proposals.propose(&placementpb.MetaCommand_GrantLeases{GrantLeases: c}, func() { g.granted(c) })
		p = g.proposals.open()
	}
	c, answer := p.command.GetGrantLeases(), &placementpb.LeaseAnswer{Id: q.Id, Granted: l.ttl, Revision: g.bound.revision()}
	c.Leases = append(c.Leases, &placementpb.MetaLease{Lease: l.id, Ttl: l.ttl, Owner: owner, Tenant: q.Tenant})
	p.answers = append(p.answers, Envelope{n.id, g.speech.to(n, &placementpb.FromSequencer_Lease{Lease: answer})})
}

// granted says that grants are committed: the life of a lease begins when its client
// can know of it.
func (g *leasing) granted(c *placementpb.GrantLeases) {
	for _, row := range c.Leases {
		g.counts.Granted++
		if l := g.table.Get(row.Lease); l != nil && l.Pending {
			l.Pending = false
			if !l.Expired() {
				g.table.Renew(l)
			}
		}
	}
}

// refuse answers a question about a lease. What is refused must come from an S that
// still leads: a deposed one does not know what its successor has granted.
func (g *leasing) refuse(n *node, id uint64, reason placementpb.RefusalReason, barrier uint64) {
	g.speech.answerQuickly(n, leaseRefusal(id, reason), barrier)
}

func leaseRefusal(id uint64, reason placementpb.RefusalReason) placementpb.FromSequencerBody {
	return &placementpb.FromSequencer_Lease{Lease: &placementpb.LeaseAnswer{Id: id, Refused: true, Reason: reason}}
}

func (g *leasing) notFound(n *node, id uint64, leaseID int64) {
	g.refuse(n, id, placementpb.RefusalReason_REFUSAL_REASON_LEASE_NOT_FOUND, g.gone[leaseID])
}

// keepAlive renews a lease. Of one that is being revoked, or has expired, the answer
// waits for its fate (etcd/L4), or is to ask again.
func (g *leasing) keepAlive(n *node, q *placementpb.LeaseKeepAlive) {
	g.renew(renewal{askerOf(n, q.Id), g.table.Now()}, q.Lease)
}

func (g *leasing) renew(by renewal, id int64) {
	l := g.table.Get(id)
	switch _, closed := g.closed[id]; {
	case by.node.session != by.session:
		return // who asked is gone
	case l == nil:
		g.notFound(by.node, by.id, id)
		return
	case closed || l.Expired():
		g.renewals[id] = append(g.renewals[id], by)
		return
	}
	g.counts.Renewed++
	barrier := g.grantBarrier(l)
	if g.table.Renew(l) {
		barrier = g.note(LeaseNote{ID: id})
	}
	g.speech.answerQuickly(by.node, &placementpb.FromSequencer_Lease{Lease: &placementpb.LeaseAnswer{Id: by.id, Granted: l.ttl}}, barrier)
}

// query says how long a lease lives and where keys may be attached to it.
func (g *leasing) query(n *node, q *placementpb.LeaseQuery) {
	l := g.table.Get(q.Lease)
	if l == nil {
		g.notFound(n, q.Id, q.Lease)
		return
	}
	answer := &placementpb.LeaseAnswer{Id: q.Id, Granted: l.ttl, Remaining: g.table.Remaining(l), Spans: g.spans(l.pairs), Tenant: g.owners.records[q.Lease]}
	g.speech.answerQuickly(n, &placementpb.FromSequencer_Lease{Lease: answer}, g.grantBarrier(l))
}

// list names all leases (etcd/L7).
func (g *leasing) list(n *node, q *placementpb.LeaseList) {
	ids := g.table.IDs()
	answer := &placementpb.LeaseListed{Id: q.Id, Leases: ids, Tenants: g.owners.records.Column(ids), Users: tenancy.LeaseRecords(g.owners.owner).Column(ids)}
	g.speech.answerQuickly(n, &placementpb.FromSequencer_Leases{Leases: answer}, g.proposals.newest)
}

// spans are those outside of which no key is attached to leases with the pairs.
func (g *leasing) spans(pairs []meta.LeasePair) (spans []*placementpb.LeaseSpan) {
	all := make([]rangepb.Span, len(pairs))
	for i, p := range pairs {
		all[i] = g.spanOf(p)
	}
	for _, s := range rangepb.Union(all) {
		spans = append(spans, &placementpb.LeaseSpan{Start: s.Start, End: s.End})
	}
	return spans
}

// revoked says that the transaction with the number is committed, which ends these leases, if any.
func (g *leasing) revoked(ids []int64, number uint64) {
	if len(ids) == 0 {
		return
	}
	for _, id := range ids {
		if g.gone[id] == number {
			delete(g.gone, id)
		}
	}
	g.expire(g.table.Next())
}

// close closes leases for their owner: one, or is refused; of several those that can be.
func (g *leasing) close(n *node, q *placementpb.LeaseClose) {
	id := owner(q.Owner)
	if !id.of(n) {
		// The node's own owners only: the end of the session opens the lease.
		g.refuse(n, q.Id, placementpb.RefusalReason_REFUSAL_REASON_ABORTED, 0)
		return
	}
	answer := &placementpb.LeaseAnswer{Id: q.Id}
	var pairs []meta.LeasePair
	for _, leaseID := range q.Leases {
		l := g.table.Get(leaseID)
		c, closed := g.closed[leaseID]
		// A lease that was granted again under the id has not expired.
		missing := l == nil || q.Expired && !l.Expired()
		switch {
		case missing && len(q.Leases) == 1:
			g.notFound(n, q.Id, leaseID)
			return
		case closed && c.by != id && len(q.Leases) == 1:
			g.refuse(n, q.Id, placementpb.RefusalReason_REFUSAL_REASON_LEASE_CLOSED, 0)
			return
		case missing, closed && c.by != id:
			continue
		}
		g.closed[leaseID] = closing{by: id, since: g.table.Now()}
		pairs = append(pairs, l.pairs...)
		answer.Granted = l.ttl
		if len(q.Leases) > 1 {
			answer.Closed = append(answer.Closed, leaseID)
		}
	}
	answer.Spans = g.spans(pairs)
	g.speech.tell(n, &placementpb.FromSequencer_Lease{Lease: answer})
}

// open opens leases that the owner has closed.
func (g *leasing) open(q *placementpb.LeaseOpen) {
	for _, id := range q.Leases {
		if c, ok := g.closed[id]; ok && c.by == owner(q.Owner) {
			g.reopen(id)
		}
	}
}

// reopen ends what close began, and answers who waits for the fate of the lease.
func (g *leasing) reopen(id int64) {
	delete(g.closed, id)
	waiting := g.renewals[id]
	delete(g.renewals, id)
	for _, by := range waiting {
		g.renew(by, id)
	}
}

// sessionOver opens what owners of sessions of the node that are over have closed: no
// commit of theirs will be judged.
func (g *leasing) sessionOver(n *node) {
	for _, id := range sortedKeys(g.closed, func(c closing) bool { return c.by.node == n.id && n.past(c.by.session) }) {
		g.revokeFailed(id)
	}
}

// tick passes a tick, since the last of which so many revisions were assigned: what has
// expired is to be revoked, and what is left of some leases is noted.
func (g *leasing) tick(assigned int64) {
	due := g.table.Tick(assigned - g.ended)
	g.ended = 0
	g.reopenOverdue()
	g.returnRenewals()
	g.expire(due.Expired)
	for _, n := range due.Notes {
		g.note(n)
	}
}

// expire asks live nodes to revoke leases that have expired. A batch goes first to the leader of
// one of its ranges, and each retry to another node.
func (g *leasing) expire(batches []*RevokeBatch) {
	if len(batches) == 0 {
		return
	}
	var nodes []*node
	for _, n := range g.sessions.order {
		if n.began && n.revokes && !g.control.Down(n.id) {
			nodes = append(nodes, n)
		}
	}
	if len(nodes) == 0 {
		return
	}
	for _, b := range batches {
		if !b.Again {
			g.turn++
			b.Turn = g.turn
			if x := g.directory.get(b.Place.RangeID); x != nil && x.open {
				if i := slices.Index(nodes, g.sessions.get(x.reg.node)); i >= 0 {
					b.Turn = i
				}
			}
		}
		n := nodes[b.Turn%len(nodes)]
		b.Turn++
		expired := &placementpb.LeaseExpired{Leases: make([]int64, len(b.Leases))}
		for i, l := range b.Leases {
			expired.Leases[i] = l.id
		}
		g.speech.tell(n, &placementpb.FromSequencer_LeaseExpired{LeaseExpired: expired})
	}
}

// note proposes a note of what is left of a lease and returns the number of the
// proposal; notes of one Ready share an entry.
func (g *leasing) note(n LeaseNote) uint64 {
	c := g.proposals.openCommand().GetCheckpointLeases()
	if c == nil {
		c = &placementpb.CheckpointLeases{}
		g.proposals.propose(&placementpb.MetaCommand_CheckpointLeases{CheckpointLeases: c})
	}
	c.Leases = append(c.Leases, &placementpb.LeaseCheckpoint{Lease: n.ID, Remaining: n.Remaining})
	return g.proposals.newest
}

// missing returns those of the leases that do not live, and the barrier on which that
// rests.
func (g *leasing) missing(ids []int64) (missing []int64, barrier uint64) {
	for _, id := range ids {
		if g.table.Get(id) == nil {
			missing = append(missing, id)
			barrier = max(barrier, g.gone[id])
		}
	}
	return missing, barrier
}
