package simulation

import (
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/history"
)

// scopeAudit checks that a server takes a partial cut only for the ranges in its confirmed scope (R6).
type scopeAudit struct {
	// whole is the R of the newest whole cut.
	whole     int64
	confirmed []uint64
}

// disturbanceOdds: one of so many partial cuts is followed by a read or a straggler.
const disturbanceOdds = 3

// delivered takes a message that a server has handled.
func (a *scopeAudit) delivered(n *simNode, m *placementpb.FromSequencer) error {
	cut, front := m.GetCut(), n.front()
	if cut == nil {
		return nil
	}
	if epoch, session, ok := front.Client.Session(); !ok || epoch != m.Epoch || session != m.Session {
		return nil
	}
	if !cut.Partial {
		if a.whole = max(a.whole, cut.Revision); cut.Scope != nil {
			a.confirmed = cut.Scope.Ranges
		}
		return nil
	}
	if applied, _ := front.Frontier.Revision(); applied != cut.Revision { // It waits behind an unconfirmed answer.
		return nil
	}
	if n.w.aimer.active() && n.w.rng.IntN(disturbanceOdds) == 0 {
		n.after(0, n.disturbInScope)
	}
	for _, d := range front.Router.Directory().All() {
		if cut.Revision <= a.whole || slices.Contains(a.confirmed, d.RangeId) {
			continue
		}
		n.w.stats.Sightings[unscopedRange]++
		n.w.sightings.count(unconfirmedScope, front.Frontier.Follows(d.RangeId))
		if !front.Frontier.Outdated(d.Start, d.End) || front.Frontier.CompleteAt(d.RangeId, a.whole) > a.whole {
			return fmt.Errorf("server %d takes the partial cut of revision %d for range %d, which is outside its scope (R6)", n.index, cut.Revision, d.RangeId)
		}
	}
	return nil
}

// disturbInScope follows a partial cut, when the server knows least about the other ranges. It gives the server
// a straggler or a read. A read brings back whole cuts, so a server with a straggler waits for that one's reads.
func (n *simNode) disturbInScope() {
	w := n.w
	switch key := w.keyWith(n.stores); {
	case w.straggler != nil && w.straggler.node == n:
	case w.hasStragglers() && n.stores(key) && w.rng.IntN(3) > 0:
		w.failedIf(n.straggle())
	default:
		n.spotRead(key)
	}
}

// visitPause is the longest time for which a visitor watches one key.
const visitPause = 600 * time.Millisecond

// visitor keeps widening the scope of one member, which the other watchers leave alone: theirs would
// soon cover all ranges. It watches a key that it is writing, and then another.
type visitor struct {
	c            *simClient
	node         *simNode
	left, narrow bool
}

func newVisitor(w *world) *visitor {
	v := &visitor{c: w.addClient(), node: w.nodes[len(w.nodes)-1], narrow: w.rng.IntN(4) > 0}
	w.repeat(visitPause, v.next)
	w.repeat(visitPause/10, v.write)
	w.repeat(time.Second, w.disturbLargeCluster)
	return v
}

// serverFor returns the server of a watcher, or nil if it must draw again. v may be nil.
func (v *visitor) serverFor(c *simClient) *simNode {
	switch n := c.w.pickServer(); {
	case v == nil || !c.w.playing:
		return n
	case c == v.c && !v.node.down:
		return v.node
	case n != v.node && !v.avoids(n):
		return n
	}
	return nil
}

// avoids reports whether the other watchers leave a server alone too. In most worlds they avoid all
// members outside the meta group, whose scopes then stay narrow. n may be nil.
func (v *visitor) avoids(n *simNode) bool {
	return v.narrow && n != nil && n.proxy == nil && n.index >= placementpb.MaxMetaVoters
}

func (v *visitor) next() {
	c := v.c
	if v.left || !c.w.takesWrites() {
		return
	}
	for _, wt := range c.watches {
		if wt.over {
			continue
		}
		if wt.conn == nil || wt.promised == 0 { // Progress shows whether an event is missing.
			wt.progress()
			return
		}
		wt.over = true
		wt.disconnect()
	}
	c.watches = append(c.watches, &simWatch{c: c, Watch: &history.Watch{Name: fmt.Sprint("visit ", len(c.watches)), Start: string(c.key())}})
	v.write()
}

// write puts the watched key while its watcher begins. A later event would wake one that is stuck.
func (v *visitor) write() {
	c := v.c
	if c.take(); !v.left && c.op == nil && len(c.watches) > 0 {
		if wt := c.watches[len(c.watches)-1]; wt.conn == nil {
			c.begin(&history.Op{Client: c.id, Put: &pb.PutRequest{Key: []byte(wt.Start), Value: c.value()}})
		}
	}
}

// leave ends the last visit, which nobody reads after the random phase. v may be nil.
func (v *visitor) leave() {
	if v == nil {
		return
	}
	v.left = true
	v.c.stopWatching()
}

// disturbLargeCluster loads the sequencer, or gives a straggler to a member outside the meta group, if possible to one
// with a replica. Few worlds have such members, and neither stops the clients, so these come on top
// of the faults that the world has earned.
func (w *world) disturbLargeCluster() {
	outsiders := w.nodes[placementpb.MaxMetaVoters:w.opt.Nodes]
	outsider := outsiders[w.rng.IntN(len(outsiders))]
	for _, i := range w.rng.Perm(len(outsiders)) {
		if n := outsiders[i]; n.up() && len(n.core.Ranges.Loaded()) > 0 {
			outsider = n
		}
	}
	switch {
	case w.rng.IntN(3) == 0:
		w.loadSequencer()
		w.restsUntil = max(w.restsUntil, w.time.now+w.upTo(3*electionTimeout))
	case w.hasStragglers() && outsider.up():
		w.failedIf(outsider.straggle())
	}
}
