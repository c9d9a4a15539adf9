package sequencer

import (
	"cmp"
	"maps"
	"slices"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// sessions are the nodes that spoke in this term and their sessions.
//
// The session of a node only grows. Of one that is over nothing is judged: no
// message, and no owner of latches that began in it can be committed. So an
// aborted owner is remembered only as long as its session may still commit.
type sessions struct {
	nodes      map[uint64]*node
	order      []*node // by id
	maxAborted int
	// unbegun: some session may wait for its first cut.
	unbegun bool
}

// node is a node with a session in this term; before its first, with session 0.
type node struct {
	id      uint64
	session uint64
	// incarnation names the data directory that has subscribed last.
	incarnation string
	// ended: the session is over, by S's word.
	ended bool
	// began: the first cut of the session is out.
	began bool
	// revokes: it revokes leases when it is asked to.
	revokes bool
	// maxVersion is the highest cluster version that it supports, 0 before its first session.
	maxVersion placementpb.Version
	// versionReport is the session's newest answer to a step of an upgrade, or nil.
	versionReport *placementpb.VersionReport
	// replica of the meta group that the node has and that looks at check_term, 0: none.
	replica uint64
	// probe is that of the message being judged, or 0. unconfirmed is the highest one that an
	// answer has relied on since the last tick (R1).
	probe, unconfirmed uint64
	// cut is the number of the newest change that its newest cut had.
	cut   uint64
	pace  cutPace
	scope cutScope
	// told has the newest values that the session's cuts have carried whole.
	told *placementpb.Cut
	// askedAt is when a proxy was last sent a heartbeat, and answeredAt when it last answered one,
	// on the lease clock.
	askedAt, answeredAt int64
	// aborted owners of the session, and of later ones.
	aborted map[ownerID]struct{}
}

// ownerID is a placementpb.TxnID as a map key.
type ownerID struct {
	node, session, number uint64
}

func owner(id *placementpb.TxnID) ownerID {
	return ownerID{id.GetNodeId(), id.GetSession(), id.GetNumber()}
}

// of reports whether the owner belongs to the node's current session.
func (id ownerID) of(n *node) bool { return id.node == n.id && id.session == n.session }

func newSessions(maxAborted int) sessions {
	return sessions{nodes: map[uint64]*node{}, maxAborted: maxAborted}
}

// in says whether the node's session is this one and not over.
func (n *node) in(session uint64) bool { return n.session == session && !n.ended }

// lacks reports whether the node is known not to support a cluster version.
func (n *node) lacks(version placementpb.Version) bool {
	return n.maxVersion != 0 && n.maxVersion < version
}

// past says whether nothing of the session can be judged any more.
func (n *node) past(session uint64) bool {
	return session < n.session || session == n.session && n.ended
}

// forgetPast drops the aborted owners of sessions that are over: their commits
// would not be judged.
func (n *node) forgetPast() {
	maps.DeleteFunc(n.aborted, func(o ownerID, _ struct{}) bool { return n.past(o.session) })
}

// get returns the node, nil if it is not known.
func (t *sessions) get(id uint64) *node { return t.nodes[id] }

// know returns the node, known without a session if it was not known.
func (t *sessions) know(id uint64) *node {
	n := t.nodes[id]
	if n == nil {
		n = &node{id: id, aborted: map[ownerID]struct{}{}}
		t.nodes[id] = n
		i, _ := slices.BinarySearchFunc(t.order, id, func(o *node, id uint64) int { return cmp.Compare(o.id, id) })
		t.order = slices.Insert(t.order, i, n)
	}
	return n
}

// begin begins a session of the node, unless it is not newer (R6). It has no
// cut yet.
func (t *sessions) begin(id, session uint64) (n *node, newer bool) {
	n = t.know(id)
	if session <= n.session {
		return n, false
	}
	n.session, n.ended, n.began, n.cut = session, false, false, 0
	t.unbegun = true
	n.pace, n.scope, n.told, n.unconfirmed = cutPace{}, cutScope{}, &placementpb.Cut{}, 0
	n.forgetPast()
	return n, true
}

// end ends the session, and all of the node before it.
func (t *sessions) end(n *node, session uint64) {
	n.session, n.ended, n.began = session, true, false
	n.forgetPast()
}

// forbid remembers an aborted owner as long as its session can still commit. It
// returns a node if that has too many: the owner's session must be ended
// instead, which forbids all its owners.
func (t *sessions) forbid(id ownerID) (full *node) {
	if id.node == 0 {
		return nil
	}
	// The node may have no session in this term yet.
	n := t.know(id.node)
	if n.past(id.session) {
		return nil
	}
	if len(n.aborted) >= t.maxAborted {
		return n
	}
	n.aborted[id] = struct{}{}
	return nil
}

// lagging says whether a node's newest cut lacks a change that is due.
func (t *sessions) lagging(c *changes) bool {
	return slices.ContainsFunc(t.order, func(n *node) bool { return n.began && n.mayNeedCut(c) })
}
